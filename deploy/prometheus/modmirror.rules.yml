# Alerts for Prometheus 2.40 or newer. The scrape job must be named modmirror and have every node as a target; see docs/monitoring.md.
# Page the operator for critical alerts. Warnings can wait for working hours.
# The certificate alerts warn when the node does, and turn critical in the last seventh of that period. Older nodes get 7 days.
# The comment above an alert also appears in docs/reference-monitoring.md. The one inside it gives background and the reasons for its numbers.
groups:
  - name: modmirror-trust
    rules:
      # It fires until you run modmirror sumdb ack-fork.
      - alert: ModmirrorForked
        # The database has signed two contradicting histories, so it is dishonest or its key was stolen.
        expr: max by (job) (modmirror_replicate_frozen_databases) > 0
        labels: {severity: critical}
        annotations:
          summary: A checksum database has forked; new versions are refused
          runbook_url: docs/troubleshooting.md#a-checksum-database-has-forked
      - alert: ModmirrorOwnSumDBUnsigned
        # Your private checksum database cannot sign, for example because no running node has its key, or most witnesses are down.
        # Clients that use it get 503 for new versions.
        # A node that merely lags behind the others does not trigger the alert.
        expr: max by (job, name) (modmirror_own_sumdb_signed_records and modmirror_own_sumdb_stalled > 0) == max by (job, name) (modmirror_own_sumdb_signed_records)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "New records of {{ $labels.name }} stay unsigned"
          runbook_url: docs/checksum-database.md#faults
      # Either a node cannot use its key for the private checksum database, or signing has not resumed after a restore or recovery.
      # If you switch to a new key, the alert fires until you retire the old key's database name. Do that once clients have the new GOSUMDB.
      - alert: ModmirrorOwnSumDBKeyUnusable
        expr: max by (job, name) (modmirror_own_sumdb_signer_failing > 0 or modmirror_own_sumdb_state{state="inherited"})
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A node cannot sign as {{ $labels.name }}"
          runbook_url: docs/checksum-database.md#faults
      - alert: ModmirrorOwnSumDBForked
        # The cause is that data directories were rolled back or copied. It fires until you retire the database name.
        expr: max by (job) (modmirror_problems{kind="own-sumdb-fork"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The private checksum database has lost a tree head that it signed; clients that have seen that head fail
          runbook_url: docs/checksum-database.md#faults
      - alert: ModmirrorMalware
        # Clients may have run the code. Fires for a day after the block.
        expr: max by (job) (modmirror_malware_new_blocks) > 0
        labels: {severity: critical}
        annotations:
          summary: The upstream has blocked a stored version as malware; modmirror affected lists the clients that fetched it
          runbook_url: docs/troubleshooting.md#a-version-is-blocked-as-malware
      - alert: ModmirrorMalwareFetched
        expr: max by (job) (modmirror_problems{kind="malware-fetched"}) > 0
        labels: {severity: critical}
        annotations:
          summary: An advisory feed reports malware in a version that clients have downloaded; modmirror affected --malicious lists them
          runbook_url: docs/policy.md#when-a-downloaded-version-turns-bad
      - alert: ModmirrorMalwareSuspects
        # It fires if the upstream flags over 10 stored modules within an hour, which may be an error of the upstream.
        expr: modmirror_problems{kind="malware-suspects"} > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} still serves versions that the upstream calls malicious, because there are too many to block automatically"
          runbook_url: docs/troubleshooting.md#a-version-is-blocked-as-malware
      - alert: ModmirrorPrivateShadowed
        # The mirror fetched them from the upstream before you declared their path private.
        # It refuses them until you confirm them as yours (adopt), or reject them permanently (disown).
        expr: max by (job) (modmirror_problems{kind="shadowed"}) > 0
        labels: {severity: warning}
        annotations:
          summary: Public versions are stored under a private entry; adopt or disown them
          runbook_url: docs/private-modules.md#public-versions-under-a-private-entry
      - alert: ModmirrorTagMoved
        # A stored version keeps its content. Find out who moved the tag, and then dismiss the alarm.
        expr: max by (job) (modmirror_problems{kind="moved-tag"}) > 0
        labels: {severity: warning}
        annotations:
          summary: A version tag of a private repository was moved; modmirror audit names it
          runbook_url: docs/private-modules.md#a-tag-was-moved
      - alert: ModmirrorConflict
        # A source sent other hashes for a stored version, for example because two checksum databases disagree.
        expr: max by (job) (delta(modmirror_replicate_conflicts[1h])) > 0
        labels: {severity: critical}
        annotations:
          summary: A module version was refused because it conflicts with the committed one
          runbook_url: docs/troubleshooting.md#a-conflict
      - alert: ModmirrorDiverged
        expr: modmirror_replicate_diverged == 1
        labels: {severity: critical}
        annotations:
          summary: The catalog of {{ $labels.instance }} has diverged from the cluster; the node has stopped serving
          runbook_url: docs/troubleshooting.md#a-node-has-diverged
      - alert: ModmirrorCatalogDamaged
        expr: modmirror_replicate_damaged == 1
        labels: {severity: critical}
        annotations:
          summary: The catalog of {{ $labels.instance }} is damaged
          runbook_url: docs/troubleshooting.md#the-catalog-or-the-log-is-damaged
      - alert: ModmirrorPeerSendsWrong
        # The data was refused. Even a single case indicates a bad disk or a compromised node.
        expr: >-
          sum by (job, instance) (increase(modmirror_mirror_verification_failures_total{reason="peer"}[1h])) > 0
          or sum by (job, instance) (increase(modmirror_cluster_bad_answers_total[1h])) > 0
          or sum by (job, instance) (increase(modmirror_sumdb_bad_peer_tiles_total[1h])) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} received invalid data from another node; its log names the sender"
          runbook_url: docs/troubleshooting.md#another-node-sends-invalid-data
      - alert: ModmirrorVerificationFailed
        # The cause is a faulty intermediate cache, or an attack.
        expr: >-
          sum by (job) (increase(modmirror_mirror_verification_failures_total{reason!="peer"}[1h])) > 0
          or sum by (job) (increase(modmirror_sumdb_bad_tiles_total[1h])) > 0
          or sum by (job) (increase(modmirror_sumdb_bad_records_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: Data from an upstream or a checksum database failed verification
          runbook_url: docs/troubleshooting.md#verification-failed
      - alert: ModmirrorPrivateSourceRefuses
        # New versions of these modules are unavailable until an operator renews the credentials.
        expr: >-
          max by (job, match) (
            modmirror_source_state{state="rejecting", match!=""}
            or (increase(modmirror_mirror_private_source_failures_total{reason="refused"}[30m])
              and modmirror_mirror_private_source_failures_total
              unless on (job, instance) modmirror_source_state)
          ) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The source of the private modules {{ $labels.match }} refuses the credentials of the mirror; see modmirror status"
          runbook_url: docs/troubleshooting.md#a-source-of-private-modules-refuses-the-mirror
      - alert: ModmirrorTreeHeadOld
        # Nodes request the head about once an hour, and retry a failure within a minute, so many attempts have failed.
        expr: time() - max by (job, database) (modmirror_sumdb_head_checked_timestamp_seconds) > 2 * 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: No source has confirmed the tree head of {{ $labels.database }} for two hours
          runbook_url: docs/troubleshooting.md#the-tree-head-is-old
      - alert: ModmirrorTilesBehind
        # The node needs them to serve lookups offline.
        # Tiles normally arrive within seconds.
        expr: modmirror_sumdb_tiles_behind > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is missing checksum database tiles for {{ $value }} changes"
          runbook_url: docs/troubleshooting.md#a-node-does-not-catch-up

  - name: modmirror-cluster
    rules:
      - alert: ModmirrorAllDown
        # Nodes that are down export no metrics, so no other critical alert fires.
        expr: max by (job) (up{job="modmirror"}) == 0 or absent(up{job="modmirror"})
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: All nodes are down, or the scrape job has no targets
          runbook_url: docs/troubleshooting.md#a-node-is-down
      - alert: ModmirrorDown
        # The delay allows for a restart, which takes up to 5 minutes with --drain-timeout=5m, and some more to open a large catalog.
        expr: up{job="modmirror"} == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is down"
          runbook_url: docs/troubleshooting.md#a-node-is-down
      - alert: ModmirrorNoLeader
        # A normal election takes at most 15 s, and does not trigger it.
        expr: max by (job) (modmirror_replicate_has_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The cluster has no leader; stored modules are served, but new versions are not committed
          runbook_url: docs/troubleshooting.md#no-leader
      - alert: ModmirrorCutOff
        expr: modmirror_replicate_has_leader == 0 and on (job) max by (job) (modmirror_replicate_has_leader) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is partitioned from the leader"
          runbook_url: docs/troubleshooting.md#no-leader
      - alert: ModmirrorLinkBroken
        # Only the link between these two nodes is broken, so both look healthy to the others.
        expr: modmirror_problems{kind="link"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot reach a node that is running"
          runbook_url: docs/troubleshooting.md#a-node-cannot-reach-another
      - alert: ModmirrorVoterLost
        # It fires if every node reports a voter that is unreachable or cannot write, and shows the lowest count.
        # The delay allows for a restart.
        expr: (min by (job) (modmirror_cluster_failed_voters) or min by (job) (modmirror_cluster_members{role="voter",alive="false"})) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Voters that are unreachable or cannot write: {{ $value }}"
          runbook_url: docs/troubleshooting.md#a-node-is-down
      # It fires above six elections.
      - alert: ModmirrorLeaderUnstable
        # A rolling restart of five nodes causes at most five elections.
        expr: max by (job) (changes(modmirror_replicate_term[30m])) > 6
        labels: {severity: warning}
        annotations:
          summary: The leader changed {{ $value }} times in half an hour
          runbook_url: docs/troubleshooting.md#the-leader-changes-often
      # If a new node is still copying, remove no other node.
      - alert: ModmirrorBlobsMissing
        # Blobs normally reach all nodes within seconds.
        expr: modmirror_blobs_missing > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has been missing blobs for 30 minutes, currently {{ $value }}"
          runbook_url: docs/troubleshooting.md#a-node-does-not-catch-up
      # It fires above 1,000 changes.
      - alert: ModmirrorLagging
        expr: modmirror_cluster_lag_leaves > 1000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The catalog of {{ $labels.instance }} is {{ $value }} changes behind
          runbook_url: docs/troubleshooting.md#a-node-does-not-catch-up
      - alert: ModmirrorUncommitted
        # They are verified, but stored on one node only.
        # It fires when one has waited two minutes for its commit.
        # The responses have Modmirror-Committed: false.
        expr: >-
          sum by (job) (increase(modmirror_mirror_uncommitted_answers_total[10m])
            unless last_over_time(modmirror_mirror_backlog_age_seconds[10m]) < 120) > 0
        labels: {severity: warning}
        annotations:
          summary: New versions are served uncommitted because there is no quorum
          runbook_url: docs/troubleshooting.md#no-leader
      - alert: ModmirrorRefused
        # The other nodes reject its connections, for example because it was removed or its release is too old.
        expr: modmirror_replicate_refused == 1 and modmirror_replicate_diverged == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The cluster refuses {{ $labels.instance }}
          runbook_url: docs/reference-monitoring.md#reasons-for-a-refused-connection-between-nodes
      - alert: ModmirrorPeersRefused
        # The class is the reason for the refusal.
        # Refusals for a few seconds are normal while nodes start.
        expr: sum by (job, class) (increase(modmirror_peer_refusals_total[10m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Connections to the internal port are refused: {{ $labels.class }}"
          runbook_url: docs/reference-monitoring.md#reasons-for-a-refused-connection-between-nodes
      # It concerns --peer-cert.
      - alert: ModmirrorCertificateExpires
        # Certificates derived from the cluster token are renewed automatically.
        expr: >-
          modmirror_peer_certificate_expires_timestamp_seconds{credentials="files"} - time()
          < (modmirror_peer_certificate_notice_seconds or 0 * modmirror_peer_certificate_expires_timestamp_seconds + 7 * 86400)
        labels: {severity: warning}
        annotations:
          summary: The certificate of {{ $labels.instance }} for the internal port expires in {{ $value | humanizeDuration }}
          runbook_url: docs/troubleshooting.md#a-certificate-expires
      - alert: ModmirrorCertificateExpired
        expr: >-
          modmirror_peer_certificate_expires_timestamp_seconds{credentials="files"} - time()
          < (modmirror_peer_certificate_notice_seconds / 7 or 0 * modmirror_peer_certificate_expires_timestamp_seconds + 86400)
        labels: {severity: critical}
        annotations:
          summary: The certificate of {{ $labels.instance }} for the internal port has expired or expires within a day
          runbook_url: docs/troubleshooting.md#a-certificate-expires
      - alert: ModmirrorListenCertificateExpires
        # If you use certbot or another ACME client, its renewal has probably failed.
        expr: >-
          modmirror_listen_certificate_expires_timestamp_seconds - time()
          < (modmirror_listen_certificate_notice_seconds or 0 * modmirror_listen_certificate_expires_timestamp_seconds + 7 * 86400)
        labels: {severity: warning}
        annotations:
          summary: The certificate of {{ $labels.instance }} for the client port expires in {{ $value | humanizeDuration }}
          runbook_url: docs/troubleshooting.md#a-certificate-expires
      - alert: ModmirrorListenCertificateExpired
        expr: >-
          modmirror_listen_certificate_expires_timestamp_seconds - time()
          < (modmirror_listen_certificate_notice_seconds / 7 or 0 * modmirror_listen_certificate_expires_timestamp_seconds + 86400)
        labels: {severity: critical}
        annotations:
          summary: The certificate of {{ $labels.instance }} for the client port has expired or expires within a day
          runbook_url: docs/troubleshooting.md#a-certificate-expires
      # It also fires if you have rotated a token, and a job still uses the old secret. Personal tokens do not trigger it.
      - alert: ModmirrorTokenExpires
        expr: max by (job) (modmirror_tokens_expiring{kind=~"ci|rotated"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A CI token that is in use has expired or expires within 7 days; see modmirror token list --expiring
          runbook_url: docs/troubleshooting.md#a-token-expires

  - name: modmirror-zones
    rules:
      # If a new zone is still copying, keep the other zones.
      - alert: ModmirrorZoneBehind
        # It fires if the zone is over 15 minutes behind while the cluster has a leader.
        expr: >-
          time() - max by (job, zone) (modmirror_cluster_zone_complete_timestamp_seconds) > 900
          and on (job) max by (job) (modmirror_replicate_has_leader) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Zone {{ $labels.zone }} is missing artifacts that were committed {{ $value | humanizeDuration }} ago
          runbook_url: docs/troubleshooting.md#a-zone-is-behind
      - alert: ModmirrorZoneSilent
        # The delay allows for the restart of a zone's only node.
        expr: min by (job, zone) (modmirror_cluster_zone_members{alive="true"}) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Zone {{ $labels.zone }} is unreachable from at least one node
          runbook_url: docs/cluster.md#a-zone-is-lost
      - alert: ModmirrorUnderReplicated
        # The number is an upper estimate.
        # An unreachable zone is assumed to lack all blobs committed since the last contact.
        expr: min by (job) (modmirror_cluster_under_replicated_blobs{missing_in="zone",bound="most"}) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: Up to {{ $value }} blobs have been missing in at least one zone for an hour
          runbook_url: docs/troubleshooting.md#a-zone-is-behind
      - alert: ModmirrorRootsDiffer
        # Unlike ModmirrorDiverged, this also fires when there is no quorum to decide which node is wrong.
        expr: max by (job, instance) (modmirror_cluster_roots_differ) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Nodes whose catalog differs from that of {{ $labels.instance }}: {{ $value }}"
          runbook_url: docs/troubleshooting.md#a-node-has-diverged
      - alert: ModmirrorWANWasted
        # It fires if that traffic exceeds both 1 GB and 1.5 times the bytes that nodes accepted from each other.
        # Such transfers are being interrupted or rejected, and sent again.
        expr: >-
          sum by (job) (increase(modmirror_peer_wan_bytes_total{kind="blobs"}[1h])) > 1.5 * sum by (job) (increase(modmirror_mirror_peer_bytes_total[1h]))
          and sum by (job) (increase(modmirror_peer_wan_bytes_total{kind="blobs"}[1h])) > 1000 * 1000 * 1000
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize1024 }}B of blobs were sent between zones in an hour, but much less was stored"
          runbook_url: docs/troubleshooting.md#traffic-between-zones-is-high

  # Only a mirror that follows another one has these metrics.
  - name: modmirror-feed
    rules:
      - alert: ModmirrorFeedFailing
        # The node keeps retrying, at least once a minute.
        # The delay allows for a restart of the followed mirror.
        expr: max by (job) (modmirror_feed_failing) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Fetching from the followed mirror fails
          runbook_url: docs/remote-sites.md#a-follower-stops-or-falls-behind
      - alert: ModmirrorFeedNotFollowed
        # It fires if the cluster has a leader, but all nodes with --follow are down.
        expr: >-
          max by (job) (modmirror_feed_leading or (up == 0 and on (job, instance) last_over_time(modmirror_feed_leading[7d]))) == 0
          and on (job) max by (job) (modmirror_replicate_has_leader) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: No node follows the other mirror
          runbook_url: docs/remote-sites.md#a-follower-stops-or-falls-behind
      # Until a first copy is complete, keep the source running.
      - alert: ModmirrorFeedBehind
        # It fires if versions are waiting to be copied, and the copy is over an hour behind.
        expr: time() - modmirror_feed_through_timestamp_seconds > 3600 and modmirror_feed_behind > 0 and modmirror_feed_leading == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: This mirror is {{ $value | humanizeDuration }} behind the followed mirror
          runbook_url: docs/remote-sites.md#a-follower-stops-or-falls-behind
      - alert: ModmirrorFeedRefused
        # The followed mirror has a bad disk, or one of the two mirrors was given false checksums.
        expr: max by (job) (modmirror_feed_refused) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} versions from the followed mirror failed verification"
          runbook_url: docs/remote-sites.md#a-follower-stops-or-falls-behind
      - alert: ModmirrorFeedOwed
        # Each version is retried at least every ten minutes.
        expr: max by (job) (modmirror_feed_failed) > 0
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} versions from the followed mirror have been on the retry list for six hours"
          runbook_url: docs/remote-sites.md#a-follower-stops-or-falls-behind

  - name: modmirror-disk
    rules:
      - alert: ModmirrorDiskFault
        # A write failed or hangs. After a failed write, the node cannot know what reached the disk, and needs a restart.
        expr: modmirror_replicate_fault == 1
        labels: {severity: critical}
        annotations:
          summary: The disk of {{ $labels.instance }} failed; the node has stopped writing
          runbook_url: docs/troubleshooting.md#the-disk-failed
      - alert: ModmirrorDiskFull
        # Full means less than 100 MiB (2% of a small disk) or 1,000 inodes free, or a write that failed for lack of space.
        expr: modmirror_replicate_disk_full == 1 or modmirror_disk_full == 1
        labels: {severity: critical}
        annotations:
          summary: The disk of {{ $labels.instance }} is full; writes resume when space is available
          runbook_url: docs/troubleshooting.md#the-disk-is-full
      - alert: ModmirrorDiskLow
        # The threshold is --low-disk.
        expr: modmirror_disk_low == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is low on disk space"
          runbook_url: docs/troubleshooting.md#the-disk-is-full
      - alert: ModmirrorDiskFillsUp
        # It fires only if less than 40% of the disk is free, so a burst of downloads to a mostly empty disk does not trigger it.
        expr: >-
          predict_linear(modmirror_disk_free_bytes[6h], 4 * 86400) < 0
          and modmirror_disk_free_bytes / modmirror_disk_total_bytes < 0.4
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.instance }} will be full within four days at the rate of the last six hours
          runbook_url: docs/troubleshooting.md#the-disk-is-full

      - alert: ModmirrorBadBlob
        # The blob is repaired automatically, but the disk may be failing.
        expr: sum by (job, instance) (increase(modmirror_mirror_bad_blobs_total[6h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} found damaged blobs; check its disk"
          runbook_url: docs/troubleshooting.md#a-stored-blob-is-damaged
      - alert: ModmirrorBlobNotHealed
        # A repair takes seconds if any node or the upstream has the blob.
        expr: modmirror_mirror_unhealed_blobs > 0
        for: 1h
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} damaged blobs on {{ $labels.instance }} could not be repaired"
          runbook_url: docs/troubleshooting.md#a-stored-blob-is-damaged
      - alert: ModmirrorScrubLate
        # It fires if a blob has gone unchecked for 1.5 times --scrub-every, by default 45 days.
        # It also fires if --scrub-limit is too low to read all blobs in time.
        expr: >-
          modmirror_mirror_scrub_oldest_seconds > 1.5 * modmirror_mirror_scrub_period_seconds and modmirror_mirror_scrub_period_seconds > 0
          or modmirror_mirror_scrub_late == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The scrub of {{ $labels.instance }} is behind schedule
          runbook_url: docs/troubleshooting.md#the-scrub-is-late
      - alert: ModmirrorScrubStuck
        expr: modmirror_mirror_scrub_stuck == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The scrub of {{ $labels.instance }} is stuck
          runbook_url: docs/troubleshooting.md#the-scrub-is-late
      - alert: ModmirrorGarbageNotCollected
        # It fires if over 12 runs have failed in the last six hours, and none has succeeded.
        expr: >-
          sum by (job, instance) (increase(modmirror_mirror_garbage_passes_total{outcome="failed"}[6h])) > 12
          and sum by (job, instance) (increase(modmirror_mirror_garbage_passes_total{outcome="done"}[6h])) == 0
        labels: {severity: warning}
        annotations:
          summary: Garbage collection fails on {{ $labels.instance }}
          runbook_url: docs/troubleshooting.md#garbage-is-not-collected
      - alert: ModmirrorOverSizeLimit
        # It never fires without --max-size.
        expr: max by (job) (modmirror_room_zip_bytes - modmirror_room_limit_bytes) > 0
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "Stored zips have exceeded --max-size for six hours"
          runbook_url: docs/storage.md#limit-the-size
      # The zips still take disk space, and a removed one may contain a secret.
      - alert: ModmirrorZipsNotDeleted
        expr: max by (job, instance) (modmirror_room_unerased_zips) > 0
        for: 12h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has had evicted or removed zips awaiting deletion for 12 hours"
          runbook_url: docs/policy.md#other-copies

  - name: modmirror-service
    rules:
      - alert: ModmirrorRestarts
        # It fires from the third restart, so an upgrade and its rollback do not trigger it.
        expr: changes(process_start_time_seconds{job="modmirror"}[1h]) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} started {{ $value }} times in an hour"
          runbook_url: docs/troubleshooting.md#a-node-restarts-again-and-again
      # It fires above 5%, if the mirror gets over 12 requests a minute.
      - alert: ModmirrorErrors
        # Web pages and health checks do not count.
        # An upstream outage alone usually stays below 5%, because it affects only new versions.
        expr: >-
          sum by (job) (rate(modmirror_mirror_requests_total{class!="page",code=~"5.."}[5m]))
          / sum by (job) (rate(modmirror_mirror_requests_total{class!="page"}[5m])) > 0.05
          and sum by (job) (rate(modmirror_mirror_requests_total{class!="page"}[5m])) > 0.2
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of client requests fail with 5xx"
          runbook_url: docs/troubleshooting.md#many-responses-are-5xx
      # It fires above 50%.
      - alert: ModmirrorUpstreamFailing
        # A 404 from the upstream does not count as a failure.
        expr: >-
          sum by (job) (rate(modmirror_upstream_requests_total{outcome=~"unavailable|timeout|malformed|error"}[10m]))
          / sum by (job) (rate(modmirror_upstream_requests_total[10m])) > 0.5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of upstream requests fail; stored modules are still served"
          runbook_url: docs/troubleshooting.md#the-upstream-does-not-respond
      - alert: ModmirrorPrivateUpstreamSilent
        # It does not fire while one node has access, because that node fetches for all. The delay allows for a restart of the source.
        expr: min by (job, match) (modmirror_private_upstream_silent) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: No node can reach the source of the private modules {{ $labels.match }}; stored versions are still served; see modmirror status
          runbook_url: docs/troubleshooting.md#the-upstream-does-not-respond
      - alert: ModmirrorUpstreamRefuses
        expr: modmirror_problems{kind="upstream"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The upstream refuses every request of {{ $labels.instance }}; stored modules are still served
          runbook_url: docs/troubleshooting.md#the-upstream-refuses-the-mirror
      - alert: ModmirrorRulesOutdated
        # The node knows of the change from other nodes, but cannot store it, for example on a full disk. It fails its readiness check.
        expr: modmirror_problems{kind="outdated"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not applied a change to tokens, policy or removals, and refuses the requests that depend on it"
          runbook_url: docs/troubleshooting.md#a-node-has-outdated-rules
      # It needs the nightly timer from modmirror init on at least one machine. A backup at any node counts, but the bucket's does not.
      - alert: ModmirrorBackupOverdue
        expr: time() - min by (job) (modmirror_backup_timer_installed_timestamp_seconds) > 2 * 86400 unless time() - max by (job) (modmirror_backup_timestamp_seconds) <= 2 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The nightly backup has not succeeded for two days
          runbook_url: docs/troubleshooting.md#the-backups-have-stopped
      - alert: ModmirrorBucketFailing
        # It fires once, however many nodes are affected. While the leader cannot write, builds continue, but the backup falls behind.
        expr: max by (job) (modmirror_problems{kind="bucket"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A node cannot write or read the bucket; modmirror cluster status has the reason
          runbook_url: docs/storage.md#faults-of-the-bucket
      - alert: ModmirrorBucketCredentialExpires
        expr: max by (job) (modmirror_problems{kind="bucket-expiry"}) > 0
        labels: {severity: warning}
        annotations:
          summary: The SAS for the bucket has expired or expires soon
          runbook_url: docs/storage.md#credentials-and-permissions
      - alert: ModmirrorBucketBehind
        # Until a first upload is complete, keep your other backup.
        expr: max by (job) (modmirror_problems{kind="bucket-behind"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The bucket lacks commits or blobs; modmirror cluster status describes them
          runbook_url: docs/storage.md#faults-of-the-bucket
      - alert: ModmirrorBucketForeign
        # The backup does not resume until an operator decides which cluster writes to the bucket.
        # Two clusters may be serving the same clients.
        expr: max by (job) (modmirror_problems{kind="bucket-owner"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The bucket belongs to another cluster or has newer commits, so this cluster has no backup
          runbook_url: docs/storage.md#faults-of-the-bucket
      - alert: ModmirrorSecondHistory
        # A restore, a recovery or a clone has made a copy of the cluster. Both may be serving the same clients.
        expr: max by (job) (modmirror_problems{kind="second-history"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The mirror has two histories; modmirror cluster status names the command for each choice
          runbook_url: docs/backup-and-recovery.md#outdated-nodes
      # It covers the kinds that have no alert of their own.
      - alert: ModmirrorProblem
        # The delay gives you time to change a setting on one node after another.
        expr: max by (job, kind) (modmirror_problems{kind!~"outdated|second-history|link|bucket|bucket-behind|bucket-expiry|bucket-owner|malware|malware-fetched|malware-suspects|shadowed|moved-tag|own-sumdb|own-sumdb-fork|advisories|follow|upstream|private-source|ledger|disk|damage|scrub|behind|sumdb|room"}) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "A node reports a problem of the kind {{ $labels.kind }}; modmirror cluster status describes it"
          runbook_url: docs/reference-monitoring.md#problems
      - alert: ModmirrorPolicyOutdated
        # The node is partitioned from the leader, or cannot parse the newest policy.
        expr: modmirror_policy_version < on (job) group_left max by (job) (modmirror_policy_version)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not enforce the newest policy"
          runbook_url: docs/troubleshooting.md#a-node-has-outdated-rules
      - alert: ModmirrorAdvisoryFeedFailing
        # The feed is down, malformed, empty or much smaller than before. The node keeps using its last good copy.
        expr: modmirror_advisory_failing_feeds > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot refresh an advisory feed; new advisories are not in force"
          runbook_url: docs/policy.md#advisory-feeds
      - alert: ModmirrorLedgerIncomplete
        # The ledger is full or cannot be saved, or refusals do not reach --refusals-to.
        expr: >-
          modmirror_ledger_failing > 0
          or increase(modmirror_ledger_dropped_total[1h]) > 0
          or increase(modmirror_ledger_unsent_total[1h]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot keep or send all rows of its ledger"
          runbook_url: docs/policy.md#the-ledger
      - alert: ModmirrorEdgeBehind
        # It fires if all nodes of the primary mirror see the edge lag by over a minute.
        expr: min by (job, edge) (modmirror_edges_lag_seconds) > 60
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The edge {{ $labels.edge }} has stopped polling, enforces outdated rules, or cannot send its ledger"
          runbook_url: docs/remote-sites.md#watch-an-edge
      - alert: ModmirrorSlow
        # Zips and uploads do not count, because their duration depends on the client's bandwidth.
        # Web pages and health checks do not count either.
        # Normally, 99% of these requests take under 10 ms.
        expr: histogram_quantile(0.99, sum by (job, le) (rate(modmirror_mirror_request_seconds_bucket{outcome="hit",class!~"zip|page|upload"}[5m]))) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Over 1% of requests for stored modules take more than a second
          runbook_url: docs/troubleshooting.md#a-build-is-slow-or-fails
      - alert: ModmirrorConnectionsRefused
        expr: sum by (job, instance) (increase(modmirror_connections_closed_total{reason="refused"}[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has reached its connection limit and refuses new connections"
          runbook_url: docs/troubleshooting.md#connections-are-refused
