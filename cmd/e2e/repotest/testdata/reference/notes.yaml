# Facts for the reference that the help texts of flags and metrics leave out, in Markdown.
# A name that the binary lacks fails the test. After an edit, run: make reference

# The defaults of settings whose flag has no default value.
defaults:
  cluster-token-file: created in the data directory
  bucket-endpoint: the cloud's server
  bucket-region: "`us-east-1`"

# The part of the manual to which the name of a setting links.
guides:
  private: reference-private.md#keys-of-an-entry
  program-dir: install.md#distribute-the-cli-to-developers
  require-login: access.md
  webhook-secret-file: private-modules.md#webhook-for-tags
  oidc: access.md#oidc
  trusted-proxies: clients-and-balancers.md#behind-a-balancer
  follow: remote-sites.md#follow-another-mirror
  edge: remote-sites.md#run-an-edge
  scrub-every: storage.md#scrub
  max-size: storage.md#limit-the-size
  uncompressed-size: clients-and-balancers.md#faster-downloads
  bucket: storage.md#add-a-bucket
  own-sumdb-bucket: checksum-database.md#survive-a-restore
  bucket-read-only: backup-and-recovery.md#who-writes-to-a-prefix
  bucket-access-key-file: storage.md#credentials-and-permissions
  refusals-to: policy.md#send-refusals-elsewhere
  no-malware-blocks: policy.md#malware
  access-log: monitoring.md#access-log
  otlp-endpoint: monitoring.md#tracing-and-telemetry
  retry-for: reference.md#retries-and-timeouts

# Sentences after the help text of a setting.
settings:
  upstream: >-
    `file:///dir` and `off` work, and `direct` [fetches from git](clients-and-balancers.md#public-modules-from-git). A URL may have a password.
    The node does not merge version lists: the first entry that has a module supplies its list.
  upstream-login-host: A URL of `--follow` or `--sumdb` with the same host and port gets the credential too, unless it has a password.
  sumdb: The node reaches them through the upstream if the upstream proxies them, and otherwise directly. There is no `off`.
  listen-cert: It also turns on HTTP/2.
  personal-token-max: It applies to new [tokens](access.md#personal-tokens-and-sessions).
  webhook-secret-file: >-
    For a rotation, the file can hold several secrets, one on each line. GitLab's
    signing token (`whsec_…`) works too.
  no-look-ahead: Metric names call [prefetch](how-it-works.md#prefetch) *look-ahead*.
  bootstrap-expect: With `0`, the node runs alone, or joins a cluster with `--join`.
  join: "`dns:` uses all addresses of the name."
  advertise: Set it if the detected address is wrong, as it can be with NAT, containers or several networks.
  peer-cert: It must allow both server and client use.
  pull-limit: "`0` means no limit."
  zone: A node prefers to copy from its own [zone](cluster.md#span-several-datacenters).
  raft-profile: >-
    With `lan`, an occasional needless [election](#retries-and-timeouts) delays commits, but fails no build. If links often stall for more
    than a second, use `wan`. It is safe for nodes to have different profiles, but a failover that needs the vote of a `wan` node is as slow
    as with `wan`.
  wan-limit: >-
    At least `64KiB`, or `0` for no limit. Transfers for a client or a commit are never slowed, but count toward the limit.
    Background copies always get at least a tenth of the limit.
    The upstream, backups, a scrub on request or after a loss, and the check before an eviction are exempt.
  wan-schedule: Without a time zone, the node uses its local time.
  follow-limit: At least `64KiB`, or `0` for no limit. Client requests are not slowed.
  offline-tokens: >-
    A revoked token can work for as long, and unknown tokens get 503. The edge needs the OIDC issuer only if a token is signed with a
    new key, or if its cached keys are a week old.
  low-disk: A percentage also applies to free inodes.
  max-size: >-
    The limit does not count the bucket's `trash/`.
  bucket: >-
    Commands that take a bucket's address also have `--bucket-endpoint` and the flags below it.
  own-sumdb-bucket: >-
    The objects below `own/` name private
    modules. If you turn it on later, lookups of new versions wait until all existing records are in the bucket.
    To turn it off, remove it from all nodes and restart them. Keep `--bucket` set, so
    that they can record the change in the bucket.
  bucket-read-only: Signing refers to the private checksum database.
  bucket-endpoint: Without it, the node reads `AWS_ENDPOINT_URL_S3`, `AWS_ENDPOINT_URL`, or `endpoint_url` of the AWS profile; `STORAGE_EMULATOR_HOST` for Google; the connection string or `AZURE_STORAGE_SERVICE_ENDPOINT` for Azure.
  bucket-region: Without it, the node reads `AWS_REGION`, `AWS_DEFAULT_REGION`, or `region` of the profile.
  bucket-ca-file: Without the flag and the variable, the node reads `ca_bundle` of the profile.
  bucket-addressing: "`auto` is `host` for Amazon, Google and Alibaba."
  own-sumdb-key-file: It turns on [the database](checksum-database.md).
  own-sumdb-witness: Commas also separate [witnesses](checksum-database.md#witnesses). The URL may have a password.
  ledger-keep: For each row of the [ledger](policy.md#the-ledger), the time counts from its last request.
  refusals-to: >-
    `syslog://HOST` is UDP, which
    cannot show that an event was lost. `syslog+tls://` trusts the CAs of the system, and sends no client certificate.
  ledger-size: 64 MB hold about a million rows. A node needs as much again for each former node whose rows it takes over, up to nine, and for each unreachable node once a query reads its copy. On disk, the copy of a full ledger takes up to about 50 MB.
  drain-timeout: A supervisor should wait for `--drain-delay` plus this timeout plus 5 s before it kills the node.
  otlp-endpoint: >-
    The node appends `/v1/traces`, if that is missing. After a 404, it tries the URL's own path.
    With `env`, it also reads `OTEL_EXPORTER_OTLP_HEADERS`, `_CERTIFICATE`, `_CLIENT_CERTIFICATE`, `_CLIENT_KEY`, `_COMPRESSION` and `_TIMEOUT`, and prefers the variables for `TRACES`.
    `OTEL_SDK_DISABLED=true` or `OTEL_TRACES_EXPORTER=none` then turns the export off.
  otlp-header-file: If the file becomes invalid, the node keeps the last valid headers.
  max-connections: The node uses at most 3/4 of what `ulimit -n` leaves after 256 files for its store.
  max-connections-per-client: >-
    With IPv6, a /64 counts as one address. Behind a load balancer, set `--trusted-proxies`, or raise this to the value
    of `--max-connections`.
  max-waiting: The response has `Retry-After`. Requests for the same file count once.
  max-per-upstream: At most half of them are for zips.
  cache-memory: >-
    It holds files of up to 64 KiB. Lists, `@latest` and queries have three more caches, each half as large and at most 32 MiB.
  retry-for: >-
    With `GOPROXY=a|b`, the `go` command turns to `b` only
    after this wait. To fail over sooner, lower it.
  fetch-timeout: If the checksum database does not know the version yet, the node waits for up to 80% of this time. It starts anew while a git clone is arriving.
  audit-keep: >-
    The newest 1,000 entries since the last restore or recovery never expire.
  async-commit: >-
    Verification, permissions, the policy and removals apply as always. Requests still wait for a commit if they are for a private version,
    a lookup in the private checksum database, or a version whose age the node needs for a cooldown. So do those of `modmirror warm`,
    `import` and `export`. Requests of edges and other mirrors wait too, except while there is no quorum. An edge ignores this setting.
  keep-all: >-
    On the data directory of a follower, it replaces the follower's policy and tokens by the primary's.
  offline: >-
    Version lists and `@latest` then have the unretracted versions whose zip is stored.

# Sentences after the help text of a metric.
metrics:
  modmirror_uncompressed_zips_total: >-
    The results are `repacked` ([rewritten without compression](clients-and-balancers.md#faster-downloads)), `cached` (repacked earlier),
    `unchanged` (the original is barely compressed, or would grow too large), `fallback` (the original was sent because repacking failed),
    and `damaged` (the cached copy was corrupt).
  modmirror_mirror_ingest_seconds: >-
    An ingest is the download, verification and commit of a new file, on the node that fetches it.
    The stages add up [the steps](#steps-of-a-request): `record` has `sumdb`, `download` has `upstream`, `git` and an edge's `pull`,
    `check` has `verify`, `store` has `store`, and `publish` has `copy` and `commit`.
  modmirror_upstream_seconds: It also counts git hosts and checksum databases.
  modmirror_mirror_look_ahead_total: >-
    It is `useful` if a client requests it within 10 minutes. The label `end` has the result. The other results are
    `fetched`, `failed`, `held` (already stored) and `dropped` (discarded without a fetch).
  modmirror_replicate_conflicts: See [conflicts](troubleshooting.md#a-conflict).
  modmirror_replicate_frozen_databases: See [forks](troubleshooting.md#a-checksum-database-has-forked).
  modmirror_own_sumdb_state: "`inherited` means that signing is paused [after a restore](checksum-database.md#resume-after-a-restore)."
  modmirror_blobs_held_leaves: If it equals `modmirror_replicate_leaves`, the node has caught up.
  modmirror_cluster_under_replicated_blobs: >-
    `bound` is `least` or `most`, and `missing_in` is `member` or `zone`.
  modmirror_peer_refusals_total: >-
    `dialed` is `here` if this node opened the connection, and otherwise `there`. `class` is [the reason](reference-monitoring.md#reasons-for-a-refused-connection-between-nodes).
  modmirror_replicate_commands_total: A command is one requested change, such as adding a version or a token.
  modmirror_replicate_clock_ahead_seconds: See [clocks](troubleshooting.md#clocks-differ).
  modmirror_replicate_refused: See [the reasons](reference-monitoring.md#reasons-for-a-refused-connection-between-nodes).
  modmirror_cluster_roots_differ: See [diverged nodes](troubleshooting.md#a-node-has-diverged).
  modmirror_problems: See [the kinds](#problems).
  modmirror_mirror_requests_total: The class `page` includes health checks, and `warm` has the downloads of `modmirror warm`. The outcomes are those of the [access log](#access-log-fields).
  modmirror_bucket_reads_total: "`lost`, `damaged` and `failed` indicate errors."
  modmirror_bucket_requests_total: The results `denied`, `throttled` and `failed` indicate errors.
  modmirror_upstream_requests_total: A request that the node does not send, because it [is backing off](reference.md#retries-and-timeouts), counts as `unavailable`.
  modmirror_own_sumdb_witness_requests_total: >-
    `cosigned` is normal, and so is `stale` (the node did not know which tree head the witness saw last).
    `ahead` (the witness has a newer or conflicting tree head), `refused`, `invalid` and `unavailable` indicate errors.
  modmirror_feed_through_timestamp_seconds: An old time is normal if the source has no new versions. It means a lag only while `modmirror_feed_behind` is above 0.

histograms:
  - modmirror_mirror_ingest_seconds
  - modmirror_mirror_request_seconds
  - modmirror_replicate_entry_bytes
  - modmirror_replicate_entry_commands
  - modmirror_sumdb_source_seconds
  - modmirror_upstream_seconds

# The metrics that are 0 on a healthy node.
zero:
  - modmirror_access_log_dropped_total
  - modmirror_advisory_failing_feeds
  - modmirror_cluster_bad_answers_total
  - modmirror_cluster_roots_differ
  - modmirror_disk_full
  - modmirror_disk_low
  - modmirror_feed_refused
  - modmirror_ledger_dropped_total
  - modmirror_ledger_failing
  - modmirror_ledger_unsent_total
  - modmirror_log_dropped_total
  - modmirror_otlp_dropped_total
  - modmirror_malware_new_blocks
  - modmirror_mirror_bad_blobs_total
  - modmirror_mirror_scrub_late
  - modmirror_mirror_scrub_stuck
  - modmirror_mirror_unhealed_blobs
  - modmirror_mirror_verification_failures_total
  - modmirror_own_sumdb_signer_failing
  - modmirror_own_sumdb_stalled
  - modmirror_problems
  - modmirror_replicate_conflicts
  - modmirror_replicate_damaged
  - modmirror_replicate_disk_full
  - modmirror_replicate_diverged
  - modmirror_replicate_fault
  - modmirror_replicate_frozen_databases
  - modmirror_replicate_refused
  - modmirror_sumdb_bad_peer_tiles_total
  - modmirror_sumdb_bad_records_total
  - modmirror_sumdb_bad_tiles_total
  - modmirror_sumdb_damaged_tiles_total
  - modmirror_sumdb_forks_total
