# What the alerts in modmirror.rules.yml are expected to do: promtool test rules modmirror.rules.test.yml, or make alerts. Each alert
# has a case in which it fires, and similar alerts do not. Each sample stands for a minute.
rule_files: [modmirror.rules.yml]
evaluation_interval: 1m
tests:
  - name: "a fork"
    interval: 1m
    input_series:
      - {series: 'modmirror_replicate_frozen_databases{job="modmirror", instance="a:3000"}', values: "1x10"}
      - {series: 'modmirror_replicate_frozen_databases{job="modmirror", instance="b:3000"}', values: "0x10"}
    alert_rule_test:
      - eval_time: 1m
        alertname: ModmirrorForked
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "critical"}
            exp_annotations: {summary: "A checksum database has forked; new versions are refused", runbook_url: "docs/troubleshooting.md#a-checksum-database-has-forked"}
  - name: "one name stays unsigned while its signer is cut off, and one node has missed a head of another"
    interval: 1m
    input_series:
      - {series: 'modmirror_own_sumdb_stalled{job="modmirror", instance="a:3000", name="sum.example.com"}', values: "1x30"}
      - {series: 'modmirror_own_sumdb_stalled{job="modmirror", instance="b:3000", name="sum.example.com"}', values: "0x30"}
      - {series: 'modmirror_own_sumdb_signed_records{job="modmirror", instance="a:3000", name="sum.example.com"}', values: "7x30"}
      - {series: 'modmirror_own_sumdb_signed_records{job="modmirror", instance="b:3000", name="sum.example.com"}', values: "7x30"}
      - {series: 'modmirror_own_sumdb_signed_records{job="modmirror", instance="a:3000", name="sum2.example.com"}', values: "6x30"}
      - {series: 'modmirror_own_sumdb_signed_records{job="modmirror", instance="b:3000", name="sum2.example.com"}', values: "7x30"}
      - {series: 'modmirror_own_sumdb_stalled{job="modmirror", instance="a:3000", name="sum2.example.com"}', values: "1x30"}
      - {series: 'modmirror_own_sumdb_stalled{job="modmirror", instance="b:3000", name="sum2.example.com"}', values: "0x30"}
    alert_rule_test:
      - {eval_time: 3m, alertname: ModmirrorOwnSumDBUnsigned, exp_alerts: []}
      - eval_time: 20m
        alertname: ModmirrorOwnSumDBUnsigned
        exp_alerts:
          - exp_labels: {job: "modmirror", name: "sum.example.com", severity: "critical"}
            exp_annotations: {summary: "New records of sum.example.com stay unsigned", runbook_url: "docs/checksum-database.md#faults"}
  - name: "an inherited name, a refused key and a working one"
    interval: 1m
    input_series:
      - {series: 'modmirror_own_sumdb_state{job="modmirror", instance="a:3000", name="sum.example.com", state="inherited"}', values: "1x30"}
      - {series: 'modmirror_own_sumdb_signer_failing{job="modmirror", instance="a:3000", name="sum2.example.com"}', values: "1x30"}
      - {series: 'modmirror_own_sumdb_signer_failing{job="modmirror", instance="a:3000", name="sum3.example.com"}', values: "0x30"}
      - {series: 'modmirror_own_sumdb_state{job="modmirror", instance="a:3000", name="sum3.example.com", state="active"}', values: "1x30"}
    alert_rule_test:
      - {eval_time: 3m, alertname: ModmirrorOwnSumDBKeyUnusable, exp_alerts: []}
      - eval_time: 20m
        alertname: ModmirrorOwnSumDBKeyUnusable
        exp_alerts:
          - exp_labels: {job: "modmirror", name: "sum.example.com", severity: "warning"}
            exp_annotations: {summary: "A node cannot sign as sum.example.com", runbook_url: "docs/checksum-database.md#faults"}
          - exp_labels: {job: "modmirror", name: "sum2.example.com", severity: "warning"}
            exp_annotations: {summary: "A node cannot sign as sum2.example.com", runbook_url: "docs/checksum-database.md#faults"}
  - name: "faults of the bucket, across a change of the leader"
    interval: 1m
    input_series:
      - {series: 'modmirror_problems{job="modmirror", instance="a:3000", kind="bucket"}', values: "1x2 stale"}
      - {series: 'modmirror_problems{job="modmirror", instance="b:3000", kind="bucket"}', values: "_x3 1x40"}
      - {series: 'modmirror_problems{job="modmirror", instance="b:3000", kind="bucket-behind"}', values: "1x40"}
      - {series: 'modmirror_problems{job="modmirror", instance="b:3000", kind="bucket-owner"}', values: "1x40"}
      - {series: 'modmirror_problems{job="modmirror", instance="b:3000", kind="second-history"}', values: "1x40"}
    alert_rule_test:
      - {eval_time: 4m, alertname: ModmirrorBucketFailing, exp_alerts: []}
      - {eval_time: 9m, alertname: ModmirrorBucketBehind, exp_alerts: []}
      - {eval_time: 35m, alertname: ModmirrorProblem, exp_alerts: []}
      - eval_time: 6m
        alertname: ModmirrorBucketFailing
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "A node cannot write or read the bucket; modmirror cluster status has the reason", runbook_url: "docs/storage.md#faults-of-the-bucket"}
      - eval_time: 11m
        alertname: ModmirrorBucketBehind
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "The bucket lacks commits or blobs; modmirror cluster status describes them", runbook_url: "docs/storage.md#faults-of-the-bucket"}
      - eval_time: 2m
        alertname: ModmirrorBucketForeign
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "critical"}
            exp_annotations: {summary: "The bucket belongs to another cluster or has newer commits, so this cluster has no backup", runbook_url: "docs/storage.md#faults-of-the-bucket"}
      - eval_time: 2m
        alertname: ModmirrorSecondHistory
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "critical"}
            exp_annotations: {summary: "The mirror has two histories; modmirror cluster status names the command for each choice", runbook_url: "docs/backup-and-recovery.md#outdated-nodes"}
  - name: "problems with an alert of their own, and one without"
    interval: 1m
    input_series:
      - {series: 'modmirror_problems{job="modmirror", instance="a:3000", kind="outdated"}', values: "1x60"}
      - {series: 'modmirror_problems{job="modmirror", instance="b:3000", kind="outdated"}', values: "0x60"}
      - {series: 'modmirror_problems{job="modmirror", instance="a:3000", kind="own-sumdb-fork"}', values: "1x60"}
      - {series: 'modmirror_problems{job="modmirror", instance="a:3000", kind="settings"}', values: "1x60"}
      - {series: 'modmirror_problems{job="modmirror", instance="b:3000", kind="settings"}', values: "1x60"}
    alert_rule_test:
      - {eval_time: 20m, alertname: ModmirrorProblem, exp_alerts: []}
      - eval_time: 40m
        alertname: ModmirrorProblem
        exp_alerts:
          - exp_labels: {job: "modmirror", kind: "settings", severity: "warning"}
            exp_annotations: {summary: "A node reports a problem of the kind settings; modmirror cluster status describes it", runbook_url: "docs/reference-monitoring.md#problems"}
      - eval_time: 10m
        alertname: ModmirrorRulesOutdated
        exp_alerts:
          - exp_labels: {job: "modmirror", instance: "a:3000", kind: "outdated", severity: "warning"}
            exp_annotations: {summary: "a:3000 has not applied a change to tokens, policy or removals, and refuses the requests that depend on it", runbook_url: "docs/troubleshooting.md#a-node-has-outdated-rules"}
      - eval_time: 3m
        alertname: ModmirrorOwnSumDBForked
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "critical"}
            exp_annotations: {summary: "The private checksum database has lost a tree head that it signed; clients that have seen that head fail", runbook_url: "docs/checksum-database.md#faults"}
  - name: "a feed reports malware that clients have downloaded"
    interval: 1m
    input_series:
      - {series: 'modmirror_problems{job="modmirror", instance="a:3000", kind="malware-fetched"}', values: "0x4 1x40 0x20"}
      - {series: 'modmirror_problems{job="modmirror", instance="b:3000", kind="malware-fetched"}', values: "0x4 1x40 0x20"}
    alert_rule_test:
      - {eval_time: 3m, alertname: ModmirrorMalwareFetched, exp_alerts: []}
      - eval_time: 6m
        alertname: ModmirrorMalwareFetched
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "critical"}
            exp_annotations: {summary: "An advisory feed reports malware in a version that clients have downloaded; modmirror affected --malicious lists them", runbook_url: "docs/policy.md#when-a-downloaded-version-turns-bad"}
      - {eval_time: 55m, alertname: ModmirrorMalwareFetched, exp_alerts: []}
  - name: "malware, suspects, and public versions under a private entry"
    interval: 1m
    input_series:
      - {series: 'modmirror_malware_new_blocks{job="modmirror", instance="a:3000"}', values: "0x4 1x40 0x20"}
      - {series: 'modmirror_malware_new_blocks{job="modmirror", instance="b:3000"}', values: "0x4 1x40 0x20"}
      - {series: 'modmirror_problems{job="modmirror", instance="a:3000", kind="malware"}', values: "1x60"}
      - {series: 'modmirror_problems{job="modmirror", instance="a:3000", kind="malware-suspects"}', values: "1x60"}
      - {series: 'modmirror_problems{job="modmirror", instance="b:3000", kind="shadowed"}', values: "1x60"}
      - {series: 'modmirror_problems{job="modmirror", instance="b:3000", kind="moved-tag"}', values: "1x60"}
    alert_rule_test:
      - eval_time: 6m
        alertname: ModmirrorTagMoved
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "A version tag of a private repository was moved; modmirror audit names it", runbook_url: "docs/private-modules.md#a-tag-was-moved"}
      - {eval_time: 3m, alertname: ModmirrorMalware, exp_alerts: []}
      - eval_time: 6m
        alertname: ModmirrorMalware
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "critical"}
            exp_annotations: {summary: "The upstream has blocked a stored version as malware; modmirror affected lists the clients that fetched it", runbook_url: "docs/troubleshooting.md#a-version-is-blocked-as-malware"}
      - {eval_time: 55m, alertname: ModmirrorMalware, exp_alerts: []}
      - eval_time: 6m
        alertname: ModmirrorMalwareSuspects
        exp_alerts:
          - exp_labels: {job: "modmirror", instance: "a:3000", kind: "malware-suspects", severity: "critical"}
            exp_annotations: {summary: "a:3000 still serves versions that the upstream calls malicious, because there are too many to block automatically", runbook_url: "docs/troubleshooting.md#a-version-is-blocked-as-malware"}
      - eval_time: 6m
        alertname: ModmirrorPrivateShadowed
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "Public versions are stored under a private entry; adopt or disown them", runbook_url: "docs/private-modules.md#public-versions-under-a-private-entry"}
      - {eval_time: 40m, alertname: ModmirrorProblem, exp_alerts: []}
  - name: "a conflict, an hour after and later"
    interval: 1m
    input_series:
      - {series: 'modmirror_replicate_conflicts{job="modmirror", instance="a:3000"}', values: "3x10 4x200"}
    alert_rule_test:
      - eval_time: 30m
        alertname: ModmirrorConflict
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "critical"}
            exp_annotations: {summary: "A module version was refused because it conflicts with the committed one", runbook_url: "docs/troubleshooting.md#a-conflict"}
  - name: "an old conflict"
    interval: 1m
    input_series:
      - {series: 'modmirror_replicate_conflicts{job="modmirror", instance="a:3000"}', values: "3x200"}
    alert_rule_test:
      - {eval_time: 2h, alertname: ModmirrorConflict, exp_alerts: []}
  - name: "a node has diverged"
    interval: 1m
    input_series:
      - {series: 'modmirror_replicate_diverged{job="modmirror", instance="a:3000"}', values: "1x10"}
      - {series: 'modmirror_replicate_diverged{job="modmirror", instance="b:3000"}', values: "0x10"}
      - {series: 'modmirror_replicate_refused{job="modmirror", instance="a:3000"}', values: "1x10"}
    alert_rule_test:
      - eval_time: 5m
        alertname: ModmirrorDiverged
        exp_alerts:
          - exp_labels: {instance: "a:3000", job: "modmirror", severity: "critical"}
            exp_annotations: {summary: "The catalog of a:3000 has diverged from the cluster; the node has stopped serving", runbook_url: "docs/troubleshooting.md#a-node-has-diverged"}
      - {eval_time: 5m, alertname: ModmirrorRefused, exp_alerts: []}
  - name: "a damaged catalog"
    interval: 1m
    input_series:
      - {series: 'modmirror_replicate_damaged{job="modmirror", instance="a:3000"}', values: "1x10"}
    alert_rule_test:
      - eval_time: 1m
        alertname: ModmirrorCatalogDamaged
        exp_alerts:
          - exp_labels: {instance: "a:3000", job: "modmirror", severity: "critical"}
            exp_annotations: {summary: "The catalog of a:3000 is damaged", runbook_url: "docs/troubleshooting.md#the-catalog-or-the-log-is-damaged"}
  - name: "a peer sends something wrong"
    interval: 1m
    input_series:
      - {series: 'modmirror_mirror_verification_failures_total{job="modmirror", instance="a:3000", reason="peer"}', values: "0x10 1x60"}
      - {series: 'modmirror_cluster_bad_answers_total{job="modmirror", instance="b:3000"}', values: "0x10 1x60"}
      - {series: 'modmirror_sumdb_bad_peer_tiles_total{job="modmirror", instance="c:3000", database="sum.example.com"}', values: "0x80"}
    alert_rule_test:
      - eval_time: 30m
        alertname: ModmirrorPeerSendsWrong
        exp_alerts:
          - exp_labels: {instance: "a:3000", job: "modmirror", severity: "critical"}
            exp_annotations: {summary: "a:3000 received invalid data from another node; its log names the sender", runbook_url: "docs/troubleshooting.md#another-node-sends-invalid-data"}
          - exp_labels: {instance: "b:3000", job: "modmirror", severity: "critical"}
            exp_annotations: {summary: "b:3000 received invalid data from another node; its log names the sender", runbook_url: "docs/troubleshooting.md#another-node-sends-invalid-data"}
      - {eval_time: 30m, alertname: ModmirrorVerificationFailed, exp_alerts: []}
  - name: "an upstream sends something wrong"
    interval: 1m
    input_series:
      - {series: 'modmirror_mirror_verification_failures_total{job="modmirror", instance="a:3000", reason="checksum"}', values: "0x10 1x60"}
      - {series: 'modmirror_mirror_verification_failures_total{job="modmirror", instance="a:3000", reason="peer"}', values: "0x70"}
    alert_rule_test:
      - eval_time: 30m
        alertname: ModmirrorVerificationFailed
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "Data from an upstream or a checksum database failed verification", runbook_url: "docs/troubleshooting.md#verification-failed"}
      - {eval_time: 30m, alertname: ModmirrorPeerSendsWrong, exp_alerts: []}
  - name: "the credentials for private modules have expired"
    interval: 1m
    input_series:
      - {series: 'modmirror_source_state{job="modmirror", instance="a:3000", kind="private", match="corp.example", state="rejecting"}', values: "_x10 1x60"}
      - {series: 'modmirror_source_state{job="modmirror", instance="a:3000", kind="private", match="team.example", state="slow"}', values: "1x70"}
    alert_rule_test:
      - {eval_time: 9m, alertname: ModmirrorPrivateSourceRefuses, exp_alerts: []}
      - eval_time: 20m
        alertname: ModmirrorPrivateSourceRefuses
        exp_alerts:
          - exp_labels: {job: "modmirror", match: "corp.example", severity: "warning"}
            exp_annotations: {summary: "The source of the private modules corp.example refuses the credentials of the mirror; see modmirror status", runbook_url: "docs/troubleshooting.md#a-source-of-private-modules-refuses-the-mirror"}
  - name: "a private source refuses a node of an older release, and has recovered for another node"
    interval: 1m
    input_series:
      - {series: 'modmirror_mirror_private_source_failures_total{job="modmirror", instance="a:3000", match="corp.example", reason="refused"}', values: "0x10 1x60"}
      - {series: 'modmirror_mirror_private_source_failures_total{job="modmirror", instance="b:3000", match="team.example", reason="refused"}', values: "0x10 1x60"}
      - {series: 'modmirror_source_state{job="modmirror", instance="b:3000", kind="private", match="team.example", state="ok"}', values: "1x70"}
    alert_rule_test:
      - eval_time: 20m
        alertname: ModmirrorPrivateSourceRefuses
        exp_alerts:
          - exp_labels: {job: "modmirror", match: "corp.example", severity: "warning"}
            exp_annotations: {summary: "The source of the private modules corp.example refuses the credentials of the mirror; see modmirror status", runbook_url: "docs/troubleshooting.md#a-source-of-private-modules-refuses-the-mirror"}
  - name: "a node stops soon after the credentials were renewed"
    interval: 1m
    input_series:
      - {series: 'modmirror_mirror_private_source_failures_total{job="modmirror", instance="a:3000", match="corp.example", reason="refused"}', values: "0 0 6x13 stale"}
      - {series: 'modmirror_source_state{job="modmirror", instance="a:3000", kind="private", match="corp.example", state="ok"}', values: "1x15 stale"}
    alert_rule_test:
      - {eval_time: 20m, alertname: ModmirrorPrivateSourceRefuses, exp_alerts: []}
  - name: "a database sends something wrong"
    interval: 1m
    input_series:
      - {series: 'modmirror_sumdb_bad_tiles_total{job="modmirror", instance="a:3000", database="sum.example.com"}', values: "0x10 1x60"}
    alert_rule_test:
      - eval_time: 30m
        alertname: ModmirrorVerificationFailed
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "Data from an upstream or a checksum database failed verification", runbook_url: "docs/troubleshooting.md#verification-failed"}
  - name: "no source confirms a tree head; one database of two, at all nodes"
    interval: 1m
    input_series:
      - {series: 'modmirror_sumdb_head_checked_timestamp_seconds{job="modmirror", instance="a:3000", database="old.example.com"}', values: "0x200"}
      - {series: 'modmirror_sumdb_head_checked_timestamp_seconds{job="modmirror", instance="a:3000", database="sum.example.com"}', values: "0x200"}
      - {series: 'modmirror_sumdb_head_checked_timestamp_seconds{job="modmirror", instance="b:3000", database="sum.example.com"}', values: "0+60x200"}
    alert_rule_test:
      - eval_time: 2h30m
        alertname: ModmirrorTreeHeadOld
        exp_alerts:
          - exp_labels: {database: "old.example.com", job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "No source has confirmed the tree head of old.example.com for two hours", runbook_url: "docs/troubleshooting.md#the-tree-head-is-old"}
  - name: "tiles do not come"
    interval: 1m
    input_series:
      - {series: 'modmirror_sumdb_tiles_behind{job="modmirror", instance="a:3000"}', values: "7x60"}
    alert_rule_test:
      - eval_time: 40m
        alertname: ModmirrorTilesBehind
        exp_alerts:
          - exp_labels: {instance: "a:3000", job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "a:3000 is missing checksum database tiles for 7 changes", runbook_url: "docs/troubleshooting.md#a-node-does-not-catch-up"}
  - name: "a node is down"
    interval: 1m
    input_series:
      - {series: 'up{job="modmirror", instance="a:3000"}', values: "0x20"}
      - {series: 'up{job="modmirror", instance="b:3000"}', values: "1x20"}
    alert_rule_test:
      - eval_time: 10m
        alertname: ModmirrorDown
        exp_alerts:
          - exp_labels: {instance: "a:3000", job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "a:3000 is down", runbook_url: "docs/troubleshooting.md#a-node-is-down"}
      - {eval_time: 10m, alertname: ModmirrorAllDown, exp_alerts: []}
  - name: "all nodes are down, and have no series but up"
    interval: 1m
    input_series:
      - {series: 'up{job="modmirror", instance="a:3000"}', values: "1x10 0x20"}
      - {series: 'up{job="modmirror", instance="b:3000"}', values: "1x10 0x20"}
    alert_rule_test:
      - {eval_time: 10m, alertname: ModmirrorAllDown, exp_alerts: []}
      - eval_time: 20m
        alertname: ModmirrorAllDown
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "critical"}
            exp_annotations: {summary: "All nodes are down, or the scrape job has no targets", runbook_url: "docs/troubleshooting.md#a-node-is-down"}
  - name: "a node drains for five minutes and starts for four"
    interval: 1m
    input_series:
      - {series: 'up{job="modmirror", instance="a:3000"}', values: "1 0x8 1x20"}
    alert_rule_test:
      - {eval_time: 9m, alertname: ModmirrorDown, exp_alerts: []}
  - name: "no quorum: no node knows a leader"
    interval: 1m
    input_series:
      - {series: 'modmirror_replicate_has_leader{job="modmirror", instance="a:3000"}', values: "0x20"}
      - {series: 'modmirror_replicate_has_leader{job="modmirror", instance="b:3000"}', values: "0x20"}
    alert_rule_test:
      - eval_time: 10m
        alertname: ModmirrorNoLeader
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "critical"}
            exp_annotations: {summary: "The cluster has no leader; stored modules are served, but new versions are not committed", runbook_url: "docs/troubleshooting.md#no-leader"}
      - {eval_time: 10m, alertname: ModmirrorCutOff, exp_alerts: []}
  - name: "a node is cut off"
    interval: 1m
    input_series:
      - {series: 'modmirror_replicate_has_leader{job="modmirror", instance="a:3000"}', values: "0x20"}
      - {series: 'modmirror_replicate_has_leader{job="modmirror", instance="b:3000"}', values: "1x20"}
    alert_rule_test:
      - eval_time: 10m
        alertname: ModmirrorCutOff
        exp_alerts:
          - exp_labels: {instance: "a:3000", job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "a:3000 is partitioned from the leader", runbook_url: "docs/troubleshooting.md#no-leader"}
      - {eval_time: 10m, alertname: ModmirrorNoLeader, exp_alerts: []}
  - name: "a node cannot dial out"
    interval: 1m
    input_series:
      - {series: 'modmirror_problems{job="modmirror", instance="a:3000", kind="link"}', values: "1x60"}
    alert_rule_test:
      - {eval_time: 3m, alertname: ModmirrorLinkBroken, exp_alerts: []}
      - eval_time: 10m
        alertname: ModmirrorLinkBroken
        exp_alerts:
          - exp_labels: {instance: "a:3000", job: "modmirror", kind: "link", severity: "warning"}
            exp_annotations: {summary: "a:3000 cannot reach a node that is running", runbook_url: "docs/troubleshooting.md#a-node-cannot-reach-another"}
      - {eval_time: 40m, alertname: ModmirrorProblem, exp_alerts: []}
  - name: "a voter is lost, and one node sees none at all"
    interval: 1m
    input_series:
      - {series: 'modmirror_cluster_members{job="modmirror", instance="a:3000", role="voter", alive="false"}', values: "1x20"}
      - {series: 'modmirror_cluster_members{job="modmirror", instance="b:3000", role="voter", alive="false"}', values: "4x20"}
      - {series: 'modmirror_cluster_members{job="modmirror", instance="a:3000", role="nonvoter", alive="false"}', values: "0x20"}
    alert_rule_test:
      - eval_time: 10m
        alertname: ModmirrorVoterLost
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "Voters that are unreachable or cannot write: 1", runbook_url: "docs/troubleshooting.md#a-node-is-down"}
  - name: "one node sees one voter less, the others do not"
    interval: 1m
    input_series:
      - {series: 'modmirror_cluster_members{job="modmirror", instance="a:3000", role="voter", alive="false"}', values: "1x20"}
      - {series: 'modmirror_cluster_members{job="modmirror", instance="b:3000", role="voter", alive="false"}', values: "0x20"}
    alert_rule_test:
      - {eval_time: 10m, alertname: ModmirrorVoterLost, exp_alerts: []}
  - name: "a voter responds, but cannot write"
    interval: 1m
    input_series:
      - {series: 'modmirror_cluster_members{job="modmirror", instance="a:3000", role="voter", alive="false"}', values: "0x20"}
      - {series: 'modmirror_cluster_members{job="modmirror", instance="older:3000", role="voter", alive="false"}', values: "0x20"}
      - {series: 'modmirror_cluster_failed_voters{job="modmirror", instance="a:3000"}', values: "1x20"}
    alert_rule_test:
      - eval_time: 10m
        alertname: ModmirrorVoterLost
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "Voters that are unreachable or cannot write: 1", runbook_url: "docs/troubleshooting.md#a-node-is-down"}
  - name: "the leader changes often"
    interval: 1m
    input_series:
      - {series: 'modmirror_replicate_term{job="modmirror", instance="a:3000"}', values: "1 2 3 4 5 6 7 8 9x40"}
    alert_rule_test:
      - eval_time: 20m
        alertname: ModmirrorLeaderUnstable
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "The leader changed 8 times in half an hour", runbook_url: "docs/troubleshooting.md#the-leader-changes-often"}
  - name: "blobs are missing: under-replicated on one node"
    interval: 1m
    input_series:
      - {series: 'modmirror_blobs_missing{job="modmirror", instance="a:3000"}', values: "3x60"}
      - {series: 'modmirror_blobs_missing{job="modmirror", instance="b:3000"}', values: "0x60"}
    alert_rule_test:
      - eval_time: 40m
        alertname: ModmirrorBlobsMissing
        exp_alerts:
          - exp_labels: {instance: "a:3000", job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "a:3000 has been missing blobs for 30 minutes, currently 3", runbook_url: "docs/troubleshooting.md#a-node-does-not-catch-up"}
  - name: "blobs are missing for a while"
    interval: 1m
    input_series:
      - {series: 'modmirror_blobs_missing{job="modmirror", instance="a:3000"}', values: "3x20 0x40"}
    alert_rule_test:
      - {eval_time: 40m, alertname: ModmirrorBlobsMissing, exp_alerts: []}
  - name: "a catalog is behind"
    interval: 1m
    input_series:
      - {series: 'modmirror_cluster_lag_leaves{job="modmirror", instance="a:3000"}', values: "2000x20"}
    alert_rule_test:
      - eval_time: 15m
        alertname: ModmirrorLagging
        exp_alerts:
          - exp_labels: {instance: "a:3000", job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "The catalog of a:3000 is 2000 changes behind", runbook_url: "docs/troubleshooting.md#a-node-does-not-catch-up"}
  - name: "artifacts are committed after a short fault"
    interval: 1m
    input_series:
      - {series: 'modmirror_mirror_backlog_age_seconds{job="modmirror", instance="a:3000"}', values: "0x5 55 0x19"}
      - {series: 'modmirror_mirror_uncommitted_answers_total{job="modmirror", instance="a:3000"}', values: "0x5 1x20"}
    alert_rule_test:
      - {eval_time: 6m, alertname: ModmirrorUncommitted, exp_alerts: []}
      - {eval_time: 10m, alertname: ModmirrorUncommitted, exp_alerts: []}
  - name: "artifacts are sent uncommitted"
    interval: 1m
    input_series:
      - {series: 'modmirror_mirror_backlog_age_seconds{job="modmirror", instance="a:3000"}', values: "0x5 55+60x20"}
      - {series: 'modmirror_mirror_uncommitted_answers_total{job="modmirror", instance="a:3000"}', values: "0x5 1x20"}
    alert_rule_test:
      - eval_time: 10m
        alertname: ModmirrorUncommitted
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "New versions are served uncommitted because there is no quorum", runbook_url: "docs/troubleshooting.md#no-leader"}
  - name: "a node is refused"
    interval: 1m
    input_series:
      - {series: 'modmirror_replicate_refused{job="modmirror", instance="a:3000"}', values: "1x20"}
      - {series: 'modmirror_replicate_diverged{job="modmirror", instance="a:3000"}', values: "0x20"}
    alert_rule_test:
      - eval_time: 5m
        alertname: ModmirrorRefused
        exp_alerts:
          - exp_labels: {instance: "a:3000", job: "modmirror", severity: "critical"}
            exp_annotations: {summary: "The cluster refuses a:3000", runbook_url: "docs/reference-monitoring.md#reasons-for-a-refused-connection-between-nodes"}
      - {eval_time: 5m, alertname: ModmirrorDiverged, exp_alerts: []}
  - name: "somebody is refused at the internal port"
    interval: 1m
    input_series:
      - {series: 'modmirror_peer_refusals_total{job="modmirror", instance="a:3000", class="token", dialed="no"}', values: "0+1x40"}
    alert_rule_test:
      - eval_time: 30m
        alertname: ModmirrorPeersRefused
        exp_alerts:
          - exp_labels: {class: "token", job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "Connections to the internal port are refused: token", runbook_url: "docs/reference-monitoring.md#reasons-for-a-refused-connection-between-nodes"}
  - name: "certificates from files expire: in five days, in twelve hours; one from the token renews itself"
    interval: 1m
    input_series:
      - {series: 'modmirror_peer_certificate_expires_timestamp_seconds{job="modmirror", instance="a:3000", credentials="files"}', values: "432000x10"}
      - {series: 'modmirror_peer_certificate_expires_timestamp_seconds{job="modmirror", instance="b:3000", credentials="files"}', values: "43200x10"}
      - {series: 'modmirror_peer_certificate_expires_timestamp_seconds{job="modmirror", instance="c:3000", credentials="token"}', values: "43200x10"}
    alert_rule_test:
      - eval_time: 5m
        alertname: ModmirrorCertificateExpires
        exp_alerts:
          - exp_labels: {credentials: "files", instance: "a:3000", job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "The certificate of a:3000 for the internal port expires in 4d 23h 55m 0s", runbook_url: "docs/troubleshooting.md#a-certificate-expires"}
          - exp_labels: {credentials: "files", instance: "b:3000", job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "The certificate of b:3000 for the internal port expires in 11h 55m 0s", runbook_url: "docs/troubleshooting.md#a-certificate-expires"}
      - eval_time: 5m
        alertname: ModmirrorCertificateExpired
        exp_alerts:
          - exp_labels: {credentials: "files", instance: "b:3000", job: "modmirror", severity: "critical"}
            exp_annotations: {summary: "The certificate of b:3000 for the internal port has expired or expires within a day", runbook_url: "docs/troubleshooting.md#a-certificate-expires"}
  - name: "certificates of 72 hours warn in their last 6 hours, and are critical in their last 51 minutes"
    interval: 1m
    input_series:
      - {series: 'modmirror_peer_certificate_expires_timestamp_seconds{job="modmirror", instance="a:3000", credentials="files"}', values: "25200x420"}
      - {series: 'modmirror_peer_certificate_notice_seconds{job="modmirror", instance="a:3000", credentials="files"}', values: "21600x420"}
      - {series: 'modmirror_listen_certificate_expires_timestamp_seconds{job="modmirror", instance="a:3000"}', values: "25200x420"}
      - {series: 'modmirror_listen_certificate_notice_seconds{job="modmirror", instance="a:3000"}', values: "21600x420"}
    alert_rule_test:
      - {eval_time: 59m, alertname: ModmirrorCertificateExpires, exp_alerts: []}
      - eval_time: 2h
        alertname: ModmirrorCertificateExpires
        exp_alerts:
          - exp_labels: {instance: "a:3000", job: "modmirror", severity: "warning", credentials: "files"}
            exp_annotations: {summary: "The certificate of a:3000 for the internal port expires in 5h 0m 0s", runbook_url: "docs/troubleshooting.md#a-certificate-expires"}
      - {eval_time: 6h, alertname: ModmirrorCertificateExpired, exp_alerts: []}
      - eval_time: 6h10m
        alertname: ModmirrorCertificateExpired
        exp_alerts:
          - exp_labels: {instance: "a:3000", job: "modmirror", severity: "critical", credentials: "files"}
            exp_annotations: {summary: "The certificate of a:3000 for the internal port has expired or expires within a day", runbook_url: "docs/troubleshooting.md#a-certificate-expires"}
      - {eval_time: 59m, alertname: ModmirrorListenCertificateExpires, exp_alerts: []}
      - eval_time: 2h
        alertname: ModmirrorListenCertificateExpires
        exp_alerts:
          - exp_labels: {instance: "a:3000", job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "The certificate of a:3000 for the client port expires in 5h 0m 0s", runbook_url: "docs/troubleshooting.md#a-certificate-expires"}
      - {eval_time: 6h, alertname: ModmirrorListenCertificateExpired, exp_alerts: []}
      - eval_time: 6h10m
        alertname: ModmirrorListenCertificateExpired
        exp_alerts:
          - exp_labels: {instance: "a:3000", job: "modmirror", severity: "critical"}
            exp_annotations: {summary: "The certificate of a:3000 for the client port has expired or expires within a day", runbook_url: "docs/troubleshooting.md#a-certificate-expires"}
  - name: "backups stop, or never begin; another node's backup, a new timer and no timer raise nothing"
    interval: 1m
    input_series:
      - {series: 'modmirror_backup_timer_installed_timestamp_seconds{job="stopped", instance="a:3000"}', values: "-900000x70"}
      - {series: 'modmirror_backup_timestamp_seconds{job="stopped", instance="a:3000"}', values: "-180000x70"}
      - {series: 'modmirror_backup_timer_installed_timestamp_seconds{job="stopped", instance="b:3000"}', values: "0x70"}
      - {series: 'modmirror_backup_timer_installed_timestamp_seconds{job="never", instance="a:3000"}', values: "-180000x70"}
      - {series: 'modmirror_backup_timer_installed_timestamp_seconds{job="other-node", instance="a:3000"}', values: "-900000x70"}
      - {series: 'modmirror_backup_timestamp_seconds{job="other-node", instance="a:3000"}', values: "-180000x70"}
      - {series: 'modmirror_backup_timestamp_seconds{job="other-node", instance="b:3000"}', values: "-90000x70"}
      - {series: 'modmirror_backup_timer_installed_timestamp_seconds{job="new-timer", instance="a:3000"}', values: "-90000x70"}
      - {series: 'modmirror_backup_timestamp_seconds{job="no-timer", instance="a:3000"}', values: "-900000x70"}
    alert_rule_test:
      - {eval_time: 30m, alertname: ModmirrorBackupOverdue, exp_alerts: []}
      - eval_time: 65m
        alertname: ModmirrorBackupOverdue
        exp_alerts:
          - exp_labels: {job: "stopped", severity: "warning"}
            exp_annotations: {summary: "The nightly backup has not succeeded for two days", runbook_url: "docs/troubleshooting.md#the-backups-have-stopped"}
          - exp_labels: {job: "never", severity: "warning"}
            exp_annotations: {summary: "The nightly backup has not succeeded for two days", runbook_url: "docs/troubleshooting.md#the-backups-have-stopped"}
  - name: "a SAS expires, which raises one alert"
    interval: 1m
    input_series:
      - {series: 'modmirror_problems{job="modmirror", instance="a:3000", kind="bucket-expiry"}', values: "1x40"}
    alert_rule_test:
      - {eval_time: 35m, alertname: ModmirrorProblem, exp_alerts: []}
      - eval_time: 35m
        alertname: ModmirrorBucketCredentialExpires
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "The SAS for the bucket has expired or expires soon", runbook_url: "docs/storage.md#credentials-and-permissions"}
  - name: "certificates for clients expire: in five days, in twelve hours"
    interval: 1m
    input_series:
      - {series: 'modmirror_listen_certificate_expires_timestamp_seconds{job="modmirror", instance="a:3000"}', values: "432000x10"}
      - {series: 'modmirror_listen_certificate_expires_timestamp_seconds{job="modmirror", instance="b:3000"}', values: "43200x10"}
    alert_rule_test:
      - eval_time: 5m
        alertname: ModmirrorListenCertificateExpires
        exp_alerts:
          - exp_labels: {instance: "a:3000", job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "The certificate of a:3000 for the client port expires in 4d 23h 55m 0s", runbook_url: "docs/troubleshooting.md#a-certificate-expires"}
          - exp_labels: {instance: "b:3000", job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "The certificate of b:3000 for the client port expires in 11h 55m 0s", runbook_url: "docs/troubleshooting.md#a-certificate-expires"}
      - eval_time: 5m
        alertname: ModmirrorListenCertificateExpired
        exp_alerts:
          - exp_labels: {instance: "b:3000", job: "modmirror", severity: "critical"}
            exp_annotations: {summary: "The certificate of b:3000 for the client port has expired or expires within a day", runbook_url: "docs/troubleshooting.md#a-certificate-expires"}
  - name: "a CI token in use expires; personal tokens do not count"
    interval: 1m
    input_series:
      - {series: 'modmirror_tokens_expiring{job="modmirror", instance="a:3000", kind="personal"}', values: "40x60"}
      - {series: 'modmirror_tokens_expiring{job="modmirror", instance="a:3000", kind="ci"}', values: "0x30 1x30"}
      - {series: 'modmirror_tokens_expiring{job="modmirror", instance="b:3000", kind="ci"}', values: "0x30 1x30"}
    alert_rule_test:
      - {eval_time: 25m, alertname: ModmirrorTokenExpires, exp_alerts: []}
      - eval_time: 55m
        alertname: ModmirrorTokenExpires
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "A CI token that is in use has expired or expires within 7 days; see modmirror token list --expiring", runbook_url: "docs/troubleshooting.md#a-token-expires"}
  - name: "a zone is behind, as seen by who knows best"
    interval: 1m
    input_series:
      - {series: 'modmirror_cluster_zone_complete_timestamp_seconds{job="modmirror", instance="a:3000", zone="eu1"}', values: "0+60x60"}
      - {series: 'modmirror_cluster_zone_complete_timestamp_seconds{job="modmirror", instance="a:3000", zone="us1"}', values: "0x60"}
      - {series: 'modmirror_cluster_zone_complete_timestamp_seconds{job="modmirror", instance="b:3000", zone="us1"}', values: "60x60"}
      - {series: 'modmirror_replicate_has_leader{job="modmirror", instance="a:3000"}', values: "1x60"}
    alert_rule_test:
      - eval_time: 40m
        alertname: ModmirrorZoneBehind
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "warning", zone: "us1"}
            exp_annotations: {summary: "Zone us1 is missing artifacts that were committed 39m 0s ago", runbook_url: "docs/troubleshooting.md#a-zone-is-behind"}
  - name: "without a leader no zone is behind"
    interval: 1m
    input_series:
      - {series: 'modmirror_cluster_zone_complete_timestamp_seconds{job="modmirror", instance="a:3000", zone="us1"}', values: "0x60"}
      - {series: 'modmirror_replicate_has_leader{job="modmirror", instance="a:3000"}', values: "0x60"}
    alert_rule_test:
      - {eval_time: 40m, alertname: ModmirrorZoneBehind, exp_alerts: []}
  - name: "a zone does not respond"
    interval: 1m
    input_series:
      - {series: 'modmirror_cluster_zone_members{job="modmirror", instance="a:3000", zone="us1", alive="true"}', values: "0x20"}
      - {series: 'modmirror_cluster_zone_members{job="modmirror", instance="b:3000", zone="us1", alive="true"}', values: "1x20"}
      - {series: 'modmirror_cluster_zone_members{job="modmirror", instance="a:3000", zone="eu1", alive="true"}', values: "2x20"}
    alert_rule_test:
      - eval_time: 10m
        alertname: ModmirrorZoneSilent
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "warning", zone: "us1"}
            exp_annotations: {summary: "Zone us1 is unreachable from at least one node", runbook_url: "docs/cluster.md#a-zone-is-lost"}
  - name: "blobs are not in every zone: under-replicated, by the bound of who knows best"
    interval: 1m
    input_series:
      - {series: 'modmirror_cluster_under_replicated_blobs{job="modmirror", instance="a:3000", missing_in="zone", bound="most"}', values: "5x100"}
      - {series: 'modmirror_cluster_under_replicated_blobs{job="modmirror", instance="b:3000", missing_in="zone", bound="most"}', values: "9x100"}
      - {series: 'modmirror_cluster_under_replicated_blobs{job="modmirror", instance="a:3000", missing_in="node", bound="most"}', values: "50x100"}
    alert_rule_test:
      - eval_time: 90m
        alertname: ModmirrorUnderReplicated
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "Up to 5 blobs have been missing in at least one zone for an hour", runbook_url: "docs/troubleshooting.md#a-zone-is-behind"}
  - name: "one node knows that all are in every zone"
    interval: 1m
    input_series:
      - {series: 'modmirror_cluster_under_replicated_blobs{job="modmirror", instance="a:3000", missing_in="zone", bound="most"}', values: "5x100"}
      - {series: 'modmirror_cluster_under_replicated_blobs{job="modmirror", instance="b:3000", missing_in="zone", bound="most"}', values: "0x100"}
    alert_rule_test:
      - {eval_time: 90m, alertname: ModmirrorUnderReplicated, exp_alerts: []}
  - name: "roots differ"
    interval: 1m
    input_series:
      - {series: 'modmirror_cluster_roots_differ{job="modmirror", instance="a:3000"}', values: "1x10"}
      - {series: 'modmirror_cluster_roots_differ{job="modmirror", instance="b:3000"}', values: "0x10"}
    alert_rule_test:
      - eval_time: 5m
        alertname: ModmirrorRootsDiffer
        exp_alerts:
          - exp_labels: {instance: "a:3000", job: "modmirror", severity: "critical"}
            exp_annotations: {summary: "Nodes whose catalog differs from that of a:3000: 1", runbook_url: "docs/troubleshooting.md#a-node-has-diverged"}
  - name: "more crosses between zones than arrives"
    interval: 1m
    input_series:
      - {series: 'modmirror_peer_wan_bytes_total{job="modmirror", instance="a:3000", from="us1", to="eu1", kind="blobs"}', values: "0+100000000x100"}
      - {series: 'modmirror_mirror_peer_bytes_total{job="modmirror", instance="a:3000"}', values: "0+10000000x100"}
    alert_rule_test:
      - eval_time: 90m
        alertname: ModmirrorWANWasted
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "5.588GiB of blobs were sent between zones in an hour, but much less was stored", runbook_url: "docs/troubleshooting.md#traffic-between-zones-is-high"}
  - name: "what crosses between zones arrives"
    interval: 1m
    input_series:
      - {series: 'modmirror_peer_wan_bytes_total{job="modmirror", instance="a:3000", from="us1", to="eu1", kind="blobs"}', values: "0+100000000x100"}
      - {series: 'modmirror_mirror_peer_bytes_total{job="modmirror", instance="a:3000"}', values: "0+100000000x100"}
      - {series: 'modmirror_mirror_peer_bytes_total{job="modmirror", instance="b:3000"}', values: "0+100000000x100"}
    alert_rule_test:
      - {eval_time: 90m, alertname: ModmirrorWANWasted, exp_alerts: []}
  - name: "the feed fails"
    interval: 1m
    input_series:
      - {series: 'modmirror_feed_failing{job="modmirror", instance="a:3000"}', values: "1x30"}
      - {series: 'modmirror_feed_failing{job="modmirror", instance="b:3000"}', values: "0x30"}
    alert_rule_test:
      - eval_time: 20m
        alertname: ModmirrorFeedFailing
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "Fetching from the followed mirror fails", runbook_url: "docs/remote-sites.md#a-follower-stops-or-falls-behind"}
  - name: "the feed fails now and then"
    interval: 1m
    input_series:
      - {series: 'modmirror_feed_failing{job="modmirror", instance="a:3000"}', values: "1 1 1 0 1 1 1 1 1 0 1 1 1 0 0 1 1 1 1 1 0"}
    alert_rule_test:
      - {eval_time: 20m, alertname: ModmirrorFeedFailing, exp_alerts: []}
  - name: "nobody follows"
    interval: 1m
    input_series:
      - {series: 'modmirror_feed_leading{job="modmirror", instance="a:3000"}', values: "0x30"}
      - {series: 'modmirror_feed_leading{job="modmirror", instance="b:3000"}', values: "0x30"}
      - {series: 'modmirror_replicate_has_leader{job="modmirror", instance="a:3000"}', values: "1x30"}
    alert_rule_test:
      - eval_time: 20m
        alertname: ModmirrorFeedNotFollowed
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "No node follows the other mirror", runbook_url: "docs/remote-sites.md#a-follower-stops-or-falls-behind"}
  - name: "one of two follows, and is complete for long"
    interval: 1m
    input_series:
      - {series: 'modmirror_feed_leading{job="modmirror", instance="a:3000"}', values: "0x130"}
      - {series: 'modmirror_feed_leading{job="modmirror", instance="b:3000"}', values: "1x130"}
      - {series: 'modmirror_feed_behind{job="modmirror", instance="b:3000"}', values: "0x130"}
      - {series: 'modmirror_feed_through_timestamp_seconds{job="modmirror", instance="b:3000"}', values: "0x130"}
      - {series: 'modmirror_replicate_has_leader{job="modmirror", instance="a:3000"}', values: "1x130"}
    alert_rule_test:
      - {eval_time: 2h, alertname: ModmirrorFeedNotFollowed, exp_alerts: []}
      - {eval_time: 2h, alertname: ModmirrorFeedBehind, exp_alerts: []}
  - name: "the only node with --follow is down"
    interval: 1m
    input_series:
      - {series: 'modmirror_feed_leading{job="modmirror", instance="a:3000"}', values: "1x5 stale"}
      - {series: 'modmirror_replicate_has_leader{job="modmirror", instance="b:3000"}', values: "1x30"}
      - {series: 'up{job="modmirror", instance="a:3000"}', values: "1x5 0x25"}
    alert_rule_test:
      - eval_time: 25m
        alertname: ModmirrorFeedNotFollowed
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "No node follows the other mirror", runbook_url: "docs/remote-sites.md#a-follower-stops-or-falls-behind"}
  - name: "--follow was removed"
    interval: 1m
    input_series:
      - {series: 'modmirror_feed_leading{job="modmirror", instance="a:3000"}', values: "1x5 stale"}
      - {series: 'modmirror_replicate_has_leader{job="modmirror", instance="b:3000"}', values: "1x30"}
      - {series: 'up{job="modmirror", instance="a:3000"}', values: "1x30"}
    alert_rule_test:
      - {eval_time: 25m, alertname: ModmirrorFeedNotFollowed, exp_alerts: []}
  - name: "the follower is behind"
    interval: 1m
    input_series:
      - {series: 'modmirror_feed_leading{job="modmirror", instance="a:3000"}', values: "1x130"}
      - {series: 'modmirror_feed_behind{job="modmirror", instance="a:3000"}', values: "100x130"}
      - {series: 'modmirror_feed_through_timestamp_seconds{job="modmirror", instance="a:3000"}', values: "0x130"}
    alert_rule_test:
      - eval_time: 2h
        alertname: ModmirrorFeedBehind
        exp_alerts:
          - exp_labels: {instance: "a:3000", job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "This mirror is 2h 0m 0s behind the followed mirror", runbook_url: "docs/remote-sites.md#a-follower-stops-or-falls-behind"}
  - name: "versions of the feed are refused, others cannot be had"
    interval: 1m
    input_series:
      - {series: 'modmirror_feed_refused{job="modmirror", instance="a:3000"}', values: "2x30 0x400"}
      - {series: 'modmirror_feed_failed{job="modmirror", instance="a:3000"}', values: "3x500"}
    alert_rule_test:
      - eval_time: 10m
        alertname: ModmirrorFeedRefused
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "2 versions from the followed mirror failed verification", runbook_url: "docs/remote-sites.md#a-follower-stops-or-falls-behind"}
      - {eval_time: 10m, alertname: ModmirrorFeedOwed, exp_alerts: []}
  - name: "versions of the feed cannot be had for long"
    interval: 1m
    input_series:
      - {series: 'modmirror_feed_refused{job="modmirror", instance="a:3000"}', values: "0x500"}
      - {series: 'modmirror_feed_failed{job="modmirror", instance="a:3000"}', values: "3x500"}
    alert_rule_test:
      - eval_time: 7h
        alertname: ModmirrorFeedOwed
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "3 versions from the followed mirror have been on the retry list for six hours", runbook_url: "docs/remote-sites.md#a-follower-stops-or-falls-behind"}
      - {eval_time: 7h, alertname: ModmirrorFeedRefused, exp_alerts: []}
  - name: "a disk has failed"
    interval: 1m
    input_series:
      - {series: 'modmirror_replicate_fault{job="modmirror", instance="a:3000"}', values: "1x10"}
    alert_rule_test:
      - eval_time: 1m
        alertname: ModmirrorDiskFault
        exp_alerts:
          - exp_labels: {instance: "a:3000", job: "modmirror", severity: "critical"}
            exp_annotations: {summary: "The disk of a:3000 failed; the node has stopped writing", runbook_url: "docs/troubleshooting.md#the-disk-failed"}
  - name: "disks are full: that of the catalog, that of the blobs"
    interval: 1m
    input_series:
      - {series: 'modmirror_replicate_disk_full{job="modmirror", instance="a:3000"}', values: "1x10"}
      - {series: 'modmirror_disk_full{job="modmirror", instance="a:3000"}', values: "0x10"}
      - {series: 'modmirror_disk_full{job="modmirror", instance="b:3000"}', values: "1x10"}
    alert_rule_test:
      - eval_time: 1m
        alertname: ModmirrorDiskFull
        exp_alerts:
          - exp_labels: {instance: "a:3000", job: "modmirror", severity: "critical"}
            exp_annotations: {summary: "The disk of a:3000 is full; writes resume when space is available", runbook_url: "docs/troubleshooting.md#the-disk-is-full"}
          - exp_labels: {instance: "b:3000", job: "modmirror", severity: "critical"}
            exp_annotations: {summary: "The disk of b:3000 is full; writes resume when space is available", runbook_url: "docs/troubleshooting.md#the-disk-is-full"}
  - name: "a node has an older policy"
    interval: 1m
    input_series:
      - {series: 'modmirror_policy_version{job="modmirror", instance="a:3000"}', values: "1x60"}
      - {series: 'modmirror_policy_version{job="modmirror", instance="b:3000"}', values: "2x60"}
    alert_rule_test:
      - eval_time: 10m
        alertname: ModmirrorPolicyOutdated
        exp_alerts:
          - exp_labels: {instance: "a:3000", job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "a:3000 does not enforce the newest policy", runbook_url: "docs/troubleshooting.md#a-node-has-outdated-rules"}
  - name: "a node cannot refresh an advisory feed"
    interval: 1m
    input_series:
      - {series: 'modmirror_advisory_failing_feeds{job="modmirror", instance="a:3000"}', values: "1x60"}
      - {series: 'modmirror_advisory_failing_feeds{job="modmirror", instance="b:3000"}', values: "0x60"}
    alert_rule_test:
      - eval_time: 40m
        alertname: ModmirrorAdvisoryFeedFailing
        exp_alerts:
          - exp_labels: {instance: "a:3000", job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "a:3000 cannot refresh an advisory feed; new advisories are not in force", runbook_url: "docs/policy.md#advisory-feeds"}
  - name: "a node cannot keep or send all rows of its ledger"
    interval: 1m
    input_series:
      - {series: 'modmirror_ledger_dropped_total{job="modmirror", instance="a:3000"}', values: "0+5x60"}
      - {series: 'modmirror_ledger_dropped_total{job="modmirror", instance="b:3000"}', values: "0x60"}
    alert_rule_test:
      - eval_time: 40m
        alertname: ModmirrorLedgerIncomplete
        exp_alerts:
          - exp_labels: {instance: "a:3000", job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "a:3000 cannot keep or send all rows of its ledger", runbook_url: "docs/policy.md#the-ledger"}
  - name: "an edge is silent"
    interval: 1m
    input_series:
      - {series: 'modmirror_edges_lag_seconds{job="modmirror", instance="a:3000", edge="tokyo"}', values: "0+60x60"}
      - {series: 'modmirror_edges_lag_seconds{job="modmirror", instance="b:3000", edge="tokyo"}', values: "0+60x60"}
      - {series: 'modmirror_edges_lag_seconds{job="modmirror", instance="a:3000", edge="paris"}', values: "0+60x60"}
      - {series: 'modmirror_edges_lag_seconds{job="modmirror", instance="b:3000", edge="paris"}', values: "0x60"}
    alert_rule_test:
      - eval_time: 20m
        alertname: ModmirrorEdgeBehind
        exp_alerts:
          - exp_labels: {edge: "tokyo", job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "The edge tokyo has stopped polling, enforces outdated rules, or cannot send its ledger", runbook_url: "docs/remote-sites.md#watch-an-edge"}
  - name: "a disk is low"
    interval: 1m
    input_series:
      - {series: 'modmirror_disk_low{job="modmirror", instance="a:3000"}', values: "1x10"}
    alert_rule_test:
      - eval_time: 8m
        alertname: ModmirrorDiskLow
        exp_alerts:
          - exp_labels: {instance: "a:3000", job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "a:3000 is low on disk space", runbook_url: "docs/troubleshooting.md#the-disk-is-full"}
  - name: "one disk fills up within four days, another in a month, a third has much room"
    interval: 1m
    input_series:
      - {series: 'modmirror_disk_free_bytes{job="modmirror", instance="a:3000"}', values: "100000000000-30000000x500"}
      - {series: 'modmirror_disk_free_bytes{job="modmirror", instance="b:3000"}', values: "100000000000-2000000x500"}
      - {series: 'modmirror_disk_free_bytes{job="modmirror", instance="c:3000"}', values: "100000000000-30000000x500"}
      - {series: 'modmirror_disk_total_bytes{job="modmirror", instance="a:3000"}', values: "300000000000x500"}
      - {series: 'modmirror_disk_total_bytes{job="modmirror", instance="b:3000"}', values: "300000000000x500"}
      - {series: 'modmirror_disk_total_bytes{job="modmirror", instance="c:3000"}', values: "120000000000x500"}
    alert_rule_test:
      - eval_time: 8h
        alertname: ModmirrorDiskFillsUp
        exp_alerts:
          - exp_labels: {instance: "a:3000", job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "The disk of a:3000 will be full within four days at the rate of the last six hours", runbook_url: "docs/troubleshooting.md#the-disk-is-full"}
  - name: "stored bytes are damaged"
    interval: 1m
    input_series:
      - {series: 'modmirror_mirror_bad_blobs_total{job="modmirror", instance="a:3000", by="scrub", damage="bytes"}', values: "0x10 1x60"}
    alert_rule_test:
      - eval_time: 30m
        alertname: ModmirrorBadBlob
        exp_alerts:
          - exp_labels: {instance: "a:3000", job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "a:3000 found damaged blobs; check its disk", runbook_url: "docs/troubleshooting.md#a-stored-blob-is-damaged"}
  - name: "a blob is not healed"
    interval: 1m
    input_series:
      - {series: 'modmirror_mirror_unhealed_blobs{job="modmirror", instance="a:3000"}', values: "1x100"}
    alert_rule_test:
      - eval_time: 80m
        alertname: ModmirrorBlobNotHealed
        exp_alerts:
          - exp_labels: {instance: "a:3000", job: "modmirror", severity: "critical"}
            exp_annotations: {summary: "1 damaged blobs on a:3000 could not be repaired", runbook_url: "docs/troubleshooting.md#a-stored-blob-is-damaged"}
  - name: "a scrub is late, another is behind its own plan, a third is off"
    interval: 1m
    input_series:
      - {series: 'modmirror_mirror_scrub_oldest_seconds{job="modmirror", instance="a:3000"}', values: "4000000x100"}
      - {series: 'modmirror_mirror_scrub_period_seconds{job="modmirror", instance="a:3000"}', values: "2592000x100"}
      - {series: 'modmirror_mirror_scrub_late{job="modmirror", instance="b:3000"}', values: "1x100"}
      - {series: 'modmirror_mirror_scrub_oldest_seconds{job="modmirror", instance="c:3000"}', values: "9000000x100"}
      - {series: 'modmirror_mirror_scrub_period_seconds{job="modmirror", instance="c:3000"}', values: "0x100"}
      - {series: 'modmirror_mirror_scrub_late{job="modmirror", instance="c:3000"}', values: "0x100"}
    alert_rule_test:
      - eval_time: 80m
        alertname: ModmirrorScrubLate
        exp_alerts:
          - exp_labels: {instance: "a:3000", job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "The scrub of a:3000 is behind schedule", runbook_url: "docs/troubleshooting.md#the-scrub-is-late"}
          - exp_labels: {instance: "b:3000", job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "The scrub of b:3000 is behind schedule", runbook_url: "docs/troubleshooting.md#the-scrub-is-late"}
  - name: "a scrub is stuck"
    interval: 1m
    input_series:
      - {series: 'modmirror_mirror_scrub_stuck{job="modmirror", instance="a:3000"}', values: "1x30"}
    alert_rule_test:
      - eval_time: 20m
        alertname: ModmirrorScrubStuck
        exp_alerts:
          - exp_labels: {instance: "a:3000", job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "The scrub of a:3000 is stuck", runbook_url: "docs/troubleshooting.md#the-scrub-is-late"}
  - name: "garbage is not collected"
    interval: 1m
    input_series:
      - {series: 'modmirror_mirror_garbage_passes_total{job="modmirror", instance="a:3000", outcome="failed"}', values: "0+1x400"}
      - {series: 'modmirror_mirror_garbage_passes_total{job="modmirror", instance="a:3000", outcome="done"}', values: "5x400"}
      - {series: 'modmirror_mirror_garbage_passes_total{job="modmirror", instance="b:3000", outcome="failed"}', values: "0+1x400"}
      - {series: 'modmirror_mirror_garbage_passes_total{job="modmirror", instance="b:3000", outcome="done"}', values: "0x200 1x200"}
    alert_rule_test:
      - eval_time: 6h
        alertname: ModmirrorGarbageNotCollected
        exp_alerts:
          - exp_labels: {instance: "a:3000", job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "Garbage collection fails on a:3000", runbook_url: "docs/troubleshooting.md#garbage-is-not-collected"}
  - name: "a node starts again and again"
    interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{job="modmirror", instance="a:3000"}', values: "1x10 2x10 3x10 4x60"}
      - {series: 'process_start_time_seconds{job="modmirror", instance="b:3000"}', values: "1x30 2x60"}
    alert_rule_test:
      - eval_time: 50m
        alertname: ModmirrorRestarts
        exp_alerts:
          - exp_labels: {instance: "a:3000", job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "a:3000 started 3 times in an hour", runbook_url: "docs/troubleshooting.md#a-node-restarts-again-and-again"}
  - name: "a tenth of the answers are 5xx"
    interval: 1m
    input_series:
      - {series: 'modmirror_mirror_requests_total{job="modmirror", instance="a:3000", class="zip", code="200", outcome="hit"}', values: "0+900x30"}
      - {series: 'modmirror_mirror_requests_total{job="modmirror", instance="a:3000", class="zip", code="503", outcome="error"}', values: "0+100x30"}
    alert_rule_test:
      - eval_time: 20m
        alertname: ModmirrorErrors
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "critical"}
            exp_annotations: {summary: "10% of client requests fail with 5xx", runbook_url: "docs/troubleshooting.md#many-responses-are-5xx"}
  - name: "a balancer asks a node that is not ready, and no client fails"
    interval: 1m
    input_series:
      - {series: 'modmirror_mirror_requests_total{job="modmirror", instance="a:3000", class="mod", code="200", outcome="hit"}', values: "0+600x30"}
      - {series: 'modmirror_mirror_requests_total{job="modmirror", instance="a:3000", class="page", code="503", outcome="error"}', values: "0+150x30"}
    alert_rule_test:
      - {eval_time: 20m, alertname: ModmirrorErrors, exp_alerts: []}
  - name: "one of the few answers of a night is 5xx"
    interval: 1m
    input_series:
      - {series: 'modmirror_mirror_requests_total{job="modmirror", instance="a:3000", class="zip", code="200", outcome="hit"}', values: "0+1x30"}
      - {series: 'modmirror_mirror_requests_total{job="modmirror", instance="a:3000", class="zip", code="503", outcome="error"}', values: "0+1x30"}
    alert_rule_test:
      - {eval_time: 20m, alertname: ModmirrorErrors, exp_alerts: []}
  - name: "an upstream fails"
    interval: 1m
    input_series:
      - {series: 'modmirror_upstream_requests_total{job="modmirror", instance="a:3000", kind="mod", outcome="ok"}', values: "0+1x60"}
      - {series: 'modmirror_upstream_requests_total{job="modmirror", instance="a:3000", kind="mod", outcome="timeout"}', values: "0+3x60"}
      - {series: 'modmirror_upstream_requests_total{job="modmirror", instance="a:3000", kind="mod", outcome="absent"}', values: "0+1x60"}
    alert_rule_test:
      - eval_time: 40m
        alertname: ModmirrorUpstreamFailing
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "60% of upstream requests fail; stored modules are still served", runbook_url: "docs/troubleshooting.md#the-upstream-does-not-respond"}
  - name: "most of what is asked for does not exist"
    interval: 1m
    input_series:
      - {series: 'modmirror_upstream_requests_total{job="modmirror", instance="a:3000", kind="mod", outcome="timeout"}', values: "0+1x60"}
      - {series: 'modmirror_upstream_requests_total{job="modmirror", instance="a:3000", kind="mod", outcome="absent"}', values: "0+9x60"}
    alert_rule_test:
      - {eval_time: 40m, alertname: ModmirrorUpstreamFailing, exp_alerts: []}
  - name: "an upstream of private modules is silent, another one for one node only"
    interval: 1m
    input_series:
      - {series: 'modmirror_private_upstream_silent{job="modmirror", instance="a:3000", match="corp.example"}', values: "1x30"}
      - {series: 'modmirror_private_upstream_silent{job="modmirror", instance="b:3000", match="corp.example"}', values: "1x30"}
      - {series: 'modmirror_private_upstream_silent{job="modmirror", instance="a:3000", match="team.example"}', values: "1x30"}
      - {series: 'modmirror_private_upstream_silent{job="modmirror", instance="b:3000", match="team.example"}', values: "0x30"}
    alert_rule_test:
      - {eval_time: 10m, alertname: ModmirrorPrivateUpstreamSilent, exp_alerts: []}
      - eval_time: 20m
        alertname: ModmirrorPrivateUpstreamSilent
        exp_alerts:
          - exp_labels: {job: "modmirror", match: "corp.example", severity: "warning"}
            exp_annotations: {summary: "No node can reach the source of the private modules corp.example; stored versions are still served; see modmirror status", runbook_url: "docs/troubleshooting.md#the-upstream-does-not-respond"}
  - name: "the upstream refuses a node"
    interval: 1m
    input_series:
      - {series: 'modmirror_problems{job="modmirror", instance="a:3000", kind="upstream"}', values: "1x60"}
    alert_rule_test:
      - {eval_time: 3m, alertname: ModmirrorUpstreamRefuses, exp_alerts: []}
      - {eval_time: 40m, alertname: ModmirrorProblem, exp_alerts: []}
      - eval_time: 10m
        alertname: ModmirrorUpstreamRefuses
        exp_alerts:
          - exp_labels: {job: "modmirror", instance: "a:3000", kind: "upstream", severity: "warning"}
            exp_annotations: {summary: "The upstream refuses every request of a:3000; stored modules are still served", runbook_url: "docs/troubleshooting.md#the-upstream-refuses-the-mirror"}
  - name: "answers from what is held are slow"
    interval: 1m
    input_series:
      - {series: 'modmirror_mirror_request_seconds_bucket{job="modmirror", instance="a:3000", class="mod", outcome="hit", le="1"}', values: "0+900x30"}
      - {series: 'modmirror_mirror_request_seconds_bucket{job="modmirror", instance="a:3000", class="mod", outcome="hit", le="10"}', values: "0+1000x30"}
      - {series: 'modmirror_mirror_request_seconds_bucket{job="modmirror", instance="a:3000", class="mod", outcome="hit", le="+Inf"}', values: "0+1000x30"}
    alert_rule_test:
      - eval_time: 20m
        alertname: ModmirrorSlow
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "Over 1% of requests for stored modules take more than a second", runbook_url: "docs/troubleshooting.md#a-build-is-slow-or-fails"}
  - name: "only large zips take long"
    interval: 1m
    input_series:
      - {series: 'modmirror_mirror_request_seconds_bucket{job="modmirror", instance="a:3000", class="mod", outcome="hit", le="1"}', values: "0+1000x30"}
      - {series: 'modmirror_mirror_request_seconds_bucket{job="modmirror", instance="a:3000", class="mod", outcome="hit", le="10"}', values: "0+1000x30"}
      - {series: 'modmirror_mirror_request_seconds_bucket{job="modmirror", instance="a:3000", class="mod", outcome="hit", le="+Inf"}', values: "0+1000x30"}
      - {series: 'modmirror_mirror_request_seconds_bucket{job="modmirror", instance="a:3000", class="zip", outcome="hit", le="1"}', values: "0+10x30"}
      - {series: 'modmirror_mirror_request_seconds_bucket{job="modmirror", instance="a:3000", class="zip", outcome="hit", le="10"}', values: "0+1000x30"}
      - {series: 'modmirror_mirror_request_seconds_bucket{job="modmirror", instance="a:3000", class="zip", outcome="hit", le="+Inf"}', values: "0+1000x30"}
    alert_rule_test:
      - {eval_time: 20m, alertname: ModmirrorSlow, exp_alerts: []}
  - name: "connections are refused"
    interval: 1m
    input_series:
      - {series: 'modmirror_connections_closed_total{job="modmirror", instance="a:3000", reason="refused"}', values: "0x5 9x20"}
      - {series: 'modmirror_connections_closed_total{job="modmirror", instance="b:3000", reason="evicted"}', values: "0+1x30"}
    alert_rule_test:
      - eval_time: 10m
        alertname: ModmirrorConnectionsRefused
        exp_alerts:
          - exp_labels: {instance: "a:3000", job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "a:3000 has reached its connection limit and refuses new connections", runbook_url: "docs/troubleshooting.md#connections-are-refused"}
  - name: "the scrape job has another name"
    interval: 1m
    input_series:
      - {series: 'up{job="kubernetes-pods"}', values: "1x80"}
    alert_rule_test:
      - eval_time: 70m
        alertname: ModmirrorAllDown
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "critical"}
            exp_annotations: {summary: "All nodes are down, or the scrape job has no targets", runbook_url: "docs/troubleshooting.md#a-node-is-down"}
  - name: "health checks do not hide failures of light traffic"
    interval: 1m
    input_series:
      - {series: 'modmirror_mirror_requests_total{job="modmirror", class="zip", code="503"}', values: "0+18x80"}
      - {series: 'modmirror_mirror_requests_total{job="modmirror", class="page", code="200"}', values: "0+450x80"}
    alert_rule_test:
      - eval_time: 70m
        alertname: ModmirrorErrors
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "critical"}
            exp_annotations: {summary: "100% of client requests fail with 5xx", runbook_url: "docs/troubleshooting.md#many-responses-are-5xx"}
  - name: "health checks do not hide slow requests"
    interval: 1m
    input_series:
      - {series: 'modmirror_mirror_request_seconds_bucket{job="modmirror", outcome="hit", class="mod", le="1"}', values: "0+16x80"}
      - {series: 'modmirror_mirror_request_seconds_bucket{job="modmirror", outcome="hit", class="mod", le="5"}', values: "0+18x80"}
      - {series: 'modmirror_mirror_request_seconds_bucket{job="modmirror", outcome="hit", class="mod", le="+Inf"}', values: "0+18x80"}
      - {series: 'modmirror_mirror_request_seconds_bucket{job="modmirror", outcome="hit", class="page", le="1"}', values: "0+450x80"}
      - {series: 'modmirror_mirror_request_seconds_bucket{job="modmirror", outcome="hit", class="page", le="5"}', values: "0+450x80"}
      - {series: 'modmirror_mirror_request_seconds_bucket{job="modmirror", outcome="hit", class="page", le="+Inf"}', values: "0+450x80"}
    alert_rule_test:
      - eval_time: 70m
        alertname: ModmirrorSlow
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "Over 1% of requests for stored modules take more than a second", runbook_url: "docs/troubleshooting.md#a-build-is-slow-or-fails"}
  - name: "a new node copies 35 GB to a disk of 500 GB"
    interval: 1m
    input_series:
      - {series: 'modmirror_disk_free_bytes{job="modmirror"}', values: "500000000000-1166666666x30 465000000000x60"}
      - {series: 'modmirror_disk_total_bytes{job="modmirror"}', values: "500000000000x90"}
    alert_rule_test:
      - {eval_time: 70m, alertname: ModmirrorDiskFillsUp, exp_alerts: []}
  - name: "Stored zips have exceeded --max-size for six hours"
    interval: 1m
    input_series:
      - {series: 'modmirror_room_zip_bytes{job="modmirror", instance="a:3000"}', values: "0x800 11x800"}
      - {series: 'modmirror_room_limit_bytes{job="modmirror", instance="a:3000"}', values: "0x800 10x800"}
    alert_rule_test:
      - {eval_time: 14h, alertname: ModmirrorOverSizeLimit, exp_alerts: []}
      - eval_time: 26h
        alertname: ModmirrorOverSizeLimit
        exp_alerts:
          - exp_labels: {job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "Stored zips have exceeded --max-size for six hours", runbook_url: "docs/storage.md#limit-the-size"}
  - name: "a:3000 has had evicted or removed zips awaiting deletion for 12 hours"
    interval: 1m
    input_series:
      - {series: 'modmirror_room_unerased_zips{job="modmirror", instance="a:3000"}', values: "0x800 1x800"}
    alert_rule_test:
      - {eval_time: 14h, alertname: ModmirrorZipsNotDeleted, exp_alerts: []}
      - eval_time: 26h
        alertname: ModmirrorZipsNotDeleted
        exp_alerts:
          - exp_labels: {instance: "a:3000", job: "modmirror", severity: "warning"}
            exp_annotations: {summary: "a:3000 has had evicted or removed zips awaiting deletion for 12 hours", runbook_url: "docs/policy.md#other-copies"}
  - name: "all is well"
    interval: 1m
    input_series:
      - {series: 'modmirror_malware_new_blocks{job="modmirror", instance="a:3000"}', values: "0x500"}
      - {series: 'modmirror_problems{job="modmirror", instance="a:3000", kind="outdated"}', values: "0x500"}
      - {series: 'up{job="modmirror", instance="a:3000"}', values: "1x500"}
      - {series: 'modmirror_replicate_has_leader{job="modmirror", instance="a:3000"}', values: "1x500"}
      - {series: 'modmirror_replicate_frozen_databases{job="modmirror", instance="a:3000"}', values: "0x500"}
      - {series: 'modmirror_replicate_conflicts{job="modmirror", instance="a:3000"}', values: "1x500"}
      - {series: 'modmirror_replicate_diverged{job="modmirror", instance="a:3000"}', values: "0x500"}
      - {series: 'modmirror_replicate_damaged{job="modmirror", instance="a:3000"}', values: "0x500"}
      - {series: 'modmirror_replicate_refused{job="modmirror", instance="a:3000"}', values: "0x500"}
      - {series: 'modmirror_replicate_fault{job="modmirror", instance="a:3000"}', values: "0x500"}
      - {series: 'modmirror_replicate_disk_full{job="modmirror", instance="a:3000"}', values: "0x500"}
      - {series: 'modmirror_disk_full{job="modmirror", instance="a:3000"}', values: "0x500"}
      - {series: 'modmirror_disk_low{job="modmirror", instance="a:3000"}', values: "0x500"}
      - {series: 'modmirror_mirror_verification_failures_total{job="modmirror", instance="a:3000", reason="checksum"}', values: "2x500"}
      - {series: 'modmirror_mirror_private_source_failures_total{job="modmirror", instance="a:3000", match="corp.example", reason="refused"}', values: "1x500"}
      - {series: 'modmirror_cluster_bad_answers_total{job="modmirror", instance="a:3000"}', values: "0x500"}
      - {series: 'modmirror_sumdb_head_checked_timestamp_seconds{job="modmirror", instance="a:3000", database="sum.example.com"}', values: "0+60x500"}
      - {series: 'modmirror_sumdb_tiles_behind{job="modmirror", instance="a:3000"}', values: "0x500"}
      - {series: 'modmirror_cluster_members{job="modmirror", instance="a:3000", role="voter", alive="false"}', values: "0x500"}
      - {series: 'modmirror_replicate_term{job="modmirror", instance="a:3000"}', values: "5x500"}
      - {series: 'modmirror_blobs_missing{job="modmirror", instance="a:3000"}', values: "0x500"}
      - {series: 'modmirror_cluster_lag_leaves{job="modmirror", instance="a:3000"}', values: "0 3 0x500"}
      - {series: 'modmirror_mirror_uncommitted_answers_total{job="modmirror", instance="a:3000"}', values: "0x500"}
      - {series: 'modmirror_cluster_zone_complete_timestamp_seconds{job="modmirror", instance="a:3000", zone="eu1"}', values: "0+60x500"}
      - {series: 'modmirror_cluster_zone_members{job="modmirror", instance="a:3000", zone="eu1", alive="true"}', values: "3x500"}
      - {series: 'modmirror_cluster_under_replicated_blobs{job="modmirror", instance="a:3000", missing_in="zone", bound="most"}', values: "0x500"}
      - {series: 'modmirror_cluster_roots_differ{job="modmirror", instance="a:3000"}', values: "0x500"}
      - {series: 'modmirror_disk_free_bytes{job="modmirror", instance="a:3000"}', values: "100000000000-1000000x500"}
      - {series: 'modmirror_mirror_bad_blobs_total{job="modmirror", instance="a:3000", by="scrub", damage="bytes"}', values: "0x500"}
      - {series: 'modmirror_mirror_unhealed_blobs{job="modmirror", instance="a:3000"}', values: "0x500"}
      - {series: 'modmirror_mirror_scrub_oldest_seconds{job="modmirror", instance="a:3000"}', values: "2000000x500"}
      - {series: 'modmirror_mirror_scrub_period_seconds{job="modmirror", instance="a:3000"}', values: "2592000x500"}
      - {series: 'modmirror_mirror_scrub_late{job="modmirror", instance="a:3000"}', values: "0x500"}
      - {series: 'modmirror_mirror_scrub_stuck{job="modmirror", instance="a:3000"}', values: "0x500"}
      - {series: 'modmirror_mirror_garbage_passes_total{job="modmirror", instance="a:3000", outcome="failed"}', values: "0x500"}
      - {series: 'modmirror_mirror_garbage_passes_total{job="modmirror", instance="a:3000", outcome="done"}', values: "0x300 1x200"}
      - {series: 'process_start_time_seconds{job="modmirror", instance="a:3000"}', values: "1x500"}
      - {series: 'modmirror_mirror_requests_total{job="modmirror", instance="a:3000", class="zip", code="200", outcome="hit"}', values: "0+900x500"}
      - {series: 'modmirror_upstream_requests_total{job="modmirror", instance="a:3000", kind="mod", outcome="ok"}', values: "0+5x500"}
      - {series: 'modmirror_private_upstream_silent{job="modmirror", instance="a:3000", match="corp.example"}', values: "0x500"}
      - {series: 'modmirror_feed_failing{job="modmirror", instance="a:3000"}', values: "0x500"}
      - {series: 'modmirror_feed_leading{job="modmirror", instance="a:3000"}', values: "1x500"}
      - {series: 'modmirror_feed_behind{job="modmirror", instance="a:3000"}', values: "0x500"}
      - {series: 'modmirror_feed_through_timestamp_seconds{job="modmirror", instance="a:3000"}', values: "0+60x500"}
      - {series: 'modmirror_feed_refused{job="modmirror", instance="a:3000"}', values: "0x500"}
      - {series: 'modmirror_feed_failed{job="modmirror", instance="a:3000"}', values: "0x500"}
      - {series: 'modmirror_connections_closed_total{job="modmirror", instance="a:3000", reason="refused"}', values: "0x500"}
      - {series: 'modmirror_peer_certificate_expires_timestamp_seconds{job="modmirror", instance="a:3000", credentials="token"}', values: "43200+60x500"}
      - {series: 'modmirror_listen_certificate_expires_timestamp_seconds{job="modmirror", instance="a:3000"}', values: "7776000x500"}
      - {series: 'modmirror_tokens_expiring{job="modmirror", instance="a:3000", kind="ci"}', values: "0x500"}
      - {series: 'up{job="modmirror", instance="b:3000"}', values: "1x500"}
      - {series: 'modmirror_replicate_has_leader{job="modmirror", instance="b:3000"}', values: "1x500"}
      - {series: 'modmirror_replicate_frozen_databases{job="modmirror", instance="b:3000"}', values: "0x500"}
      - {series: 'modmirror_replicate_conflicts{job="modmirror", instance="b:3000"}', values: "1x500"}
      - {series: 'modmirror_replicate_diverged{job="modmirror", instance="b:3000"}', values: "0x500"}
      - {series: 'modmirror_replicate_damaged{job="modmirror", instance="b:3000"}', values: "0x500"}
      - {series: 'modmirror_replicate_refused{job="modmirror", instance="b:3000"}', values: "0x500"}
      - {series: 'modmirror_replicate_fault{job="modmirror", instance="b:3000"}', values: "0x500"}
      - {series: 'modmirror_replicate_disk_full{job="modmirror", instance="b:3000"}', values: "0x500"}
      - {series: 'modmirror_disk_full{job="modmirror", instance="b:3000"}', values: "0x500"}
      - {series: 'modmirror_disk_low{job="modmirror", instance="b:3000"}', values: "0x500"}
      - {series: 'modmirror_mirror_verification_failures_total{job="modmirror", instance="b:3000", reason="checksum"}', values: "2x500"}
      - {series: 'modmirror_mirror_private_source_failures_total{job="modmirror", instance="b:3000", match="corp.example", reason="refused"}', values: "1x500"}
      - {series: 'modmirror_cluster_bad_answers_total{job="modmirror", instance="b:3000"}', values: "0x500"}
      - {series: 'modmirror_sumdb_head_checked_timestamp_seconds{job="modmirror", instance="b:3000", database="sum.example.com"}', values: "0+60x500"}
      - {series: 'modmirror_sumdb_tiles_behind{job="modmirror", instance="b:3000"}', values: "0x500"}
      - {series: 'modmirror_cluster_members{job="modmirror", instance="b:3000", role="voter", alive="false"}', values: "0x500"}
      - {series: 'modmirror_replicate_term{job="modmirror", instance="b:3000"}', values: "5x500"}
      - {series: 'modmirror_blobs_missing{job="modmirror", instance="b:3000"}', values: "0x500"}
      - {series: 'modmirror_cluster_lag_leaves{job="modmirror", instance="b:3000"}', values: "0 3 0x500"}
      - {series: 'modmirror_mirror_uncommitted_answers_total{job="modmirror", instance="b:3000"}', values: "0x500"}
      - {series: 'modmirror_cluster_zone_complete_timestamp_seconds{job="modmirror", instance="b:3000", zone="eu1"}', values: "0+60x500"}
      - {series: 'modmirror_cluster_zone_members{job="modmirror", instance="b:3000", zone="eu1", alive="true"}', values: "3x500"}
      - {series: 'modmirror_cluster_under_replicated_blobs{job="modmirror", instance="b:3000", missing_in="zone", bound="most"}', values: "0x500"}
      - {series: 'modmirror_cluster_roots_differ{job="modmirror", instance="b:3000"}', values: "0x500"}
      - {series: 'modmirror_disk_free_bytes{job="modmirror", instance="b:3000"}', values: "100000000000-1000000x500"}
      - {series: 'modmirror_mirror_bad_blobs_total{job="modmirror", instance="b:3000", by="scrub", damage="bytes"}', values: "0x500"}
      - {series: 'modmirror_mirror_unhealed_blobs{job="modmirror", instance="b:3000"}', values: "0x500"}
      - {series: 'modmirror_mirror_scrub_oldest_seconds{job="modmirror", instance="b:3000"}', values: "2000000x500"}
      - {series: 'modmirror_mirror_scrub_period_seconds{job="modmirror", instance="b:3000"}', values: "2592000x500"}
      - {series: 'modmirror_mirror_scrub_late{job="modmirror", instance="b:3000"}', values: "0x500"}
      - {series: 'modmirror_mirror_scrub_stuck{job="modmirror", instance="b:3000"}', values: "0x500"}
      - {series: 'modmirror_mirror_garbage_passes_total{job="modmirror", instance="b:3000", outcome="failed"}', values: "0x500"}
      - {series: 'modmirror_mirror_garbage_passes_total{job="modmirror", instance="b:3000", outcome="done"}', values: "0x300 1x200"}
      - {series: 'process_start_time_seconds{job="modmirror", instance="b:3000"}', values: "1x500"}
      - {series: 'modmirror_mirror_requests_total{job="modmirror", instance="b:3000", class="zip", code="200", outcome="hit"}', values: "0+900x500"}
      - {series: 'modmirror_upstream_requests_total{job="modmirror", instance="b:3000", kind="mod", outcome="ok"}', values: "0+5x500"}
      - {series: 'modmirror_private_upstream_silent{job="modmirror", instance="b:3000", match="corp.example"}', values: "0x500"}
      - {series: 'modmirror_feed_failing{job="modmirror", instance="b:3000"}', values: "0x500"}
      - {series: 'modmirror_feed_leading{job="modmirror", instance="b:3000"}', values: "0x500"}
      - {series: 'modmirror_feed_behind{job="modmirror", instance="b:3000"}', values: "0x500"}
      - {series: 'modmirror_feed_through_timestamp_seconds{job="modmirror", instance="b:3000"}', values: "0+60x500"}
      - {series: 'modmirror_feed_refused{job="modmirror", instance="b:3000"}', values: "0x500"}
      - {series: 'modmirror_feed_failed{job="modmirror", instance="b:3000"}', values: "0x500"}
      - {series: 'modmirror_connections_closed_total{job="modmirror", instance="b:3000", reason="refused"}', values: "0x500"}
      - {series: 'modmirror_peer_certificate_expires_timestamp_seconds{job="modmirror", instance="b:3000", credentials="token"}', values: "43200+60x500"}
      - {series: 'modmirror_listen_certificate_expires_timestamp_seconds{job="modmirror", instance="b:3000"}', values: "7776000x500"}
      - {series: 'modmirror_tokens_expiring{job="modmirror", instance="b:3000", kind="ci"}', values: "0x500"}
      - {series: 'up{job="modmirror", instance="c:3000"}', values: "1x500"}
      - {series: 'modmirror_replicate_has_leader{job="modmirror", instance="c:3000"}', values: "1x500"}
      - {series: 'modmirror_replicate_frozen_databases{job="modmirror", instance="c:3000"}', values: "0x500"}
      - {series: 'modmirror_replicate_conflicts{job="modmirror", instance="c:3000"}', values: "1x500"}
      - {series: 'modmirror_replicate_diverged{job="modmirror", instance="c:3000"}', values: "0x500"}
      - {series: 'modmirror_replicate_damaged{job="modmirror", instance="c:3000"}', values: "0x500"}
      - {series: 'modmirror_replicate_refused{job="modmirror", instance="c:3000"}', values: "0x500"}
      - {series: 'modmirror_replicate_fault{job="modmirror", instance="c:3000"}', values: "0x500"}
      - {series: 'modmirror_replicate_disk_full{job="modmirror", instance="c:3000"}', values: "0x500"}
      - {series: 'modmirror_disk_full{job="modmirror", instance="c:3000"}', values: "0x500"}
      - {series: 'modmirror_disk_low{job="modmirror", instance="c:3000"}', values: "0x500"}
      - {series: 'modmirror_mirror_verification_failures_total{job="modmirror", instance="c:3000", reason="checksum"}', values: "2x500"}
      - {series: 'modmirror_mirror_private_source_failures_total{job="modmirror", instance="c:3000", match="corp.example", reason="refused"}', values: "1x500"}
      - {series: 'modmirror_cluster_bad_answers_total{job="modmirror", instance="c:3000"}', values: "0x500"}
      - {series: 'modmirror_sumdb_head_checked_timestamp_seconds{job="modmirror", instance="c:3000", database="sum.example.com"}', values: "0+60x500"}
      - {series: 'modmirror_sumdb_tiles_behind{job="modmirror", instance="c:3000"}', values: "0x500"}
      - {series: 'modmirror_cluster_members{job="modmirror", instance="c:3000", role="voter", alive="false"}', values: "0x500"}
      - {series: 'modmirror_replicate_term{job="modmirror", instance="c:3000"}', values: "5x500"}
      - {series: 'modmirror_blobs_missing{job="modmirror", instance="c:3000"}', values: "0x500"}
      - {series: 'modmirror_cluster_lag_leaves{job="modmirror", instance="c:3000"}', values: "0 3 0x500"}
      - {series: 'modmirror_mirror_uncommitted_answers_total{job="modmirror", instance="c:3000"}', values: "0x500"}
      - {series: 'modmirror_cluster_zone_complete_timestamp_seconds{job="modmirror", instance="c:3000", zone="eu1"}', values: "0+60x500"}
      - {series: 'modmirror_cluster_zone_members{job="modmirror", instance="c:3000", zone="eu1", alive="true"}', values: "3x500"}
      - {series: 'modmirror_cluster_under_replicated_blobs{job="modmirror", instance="c:3000", missing_in="zone", bound="most"}', values: "0x500"}
      - {series: 'modmirror_cluster_roots_differ{job="modmirror", instance="c:3000"}', values: "0x500"}
      - {series: 'modmirror_disk_free_bytes{job="modmirror", instance="c:3000"}', values: "100000000000-1000000x500"}
      - {series: 'modmirror_mirror_bad_blobs_total{job="modmirror", instance="c:3000", by="scrub", damage="bytes"}', values: "0x500"}
      - {series: 'modmirror_mirror_unhealed_blobs{job="modmirror", instance="c:3000"}', values: "0x500"}
      - {series: 'modmirror_mirror_scrub_oldest_seconds{job="modmirror", instance="c:3000"}', values: "2000000x500"}
      - {series: 'modmirror_mirror_scrub_period_seconds{job="modmirror", instance="c:3000"}', values: "2592000x500"}
      - {series: 'modmirror_mirror_scrub_late{job="modmirror", instance="c:3000"}', values: "0x500"}
      - {series: 'modmirror_mirror_scrub_stuck{job="modmirror", instance="c:3000"}', values: "0x500"}
      - {series: 'modmirror_mirror_garbage_passes_total{job="modmirror", instance="c:3000", outcome="failed"}', values: "0x500"}
      - {series: 'modmirror_mirror_garbage_passes_total{job="modmirror", instance="c:3000", outcome="done"}', values: "0x300 1x200"}
      - {series: 'process_start_time_seconds{job="modmirror", instance="c:3000"}', values: "1x500"}
      - {series: 'modmirror_mirror_requests_total{job="modmirror", instance="c:3000", class="zip", code="200", outcome="hit"}', values: "0+900x500"}
      - {series: 'modmirror_upstream_requests_total{job="modmirror", instance="c:3000", kind="mod", outcome="ok"}', values: "0+5x500"}
      - {series: 'modmirror_private_upstream_silent{job="modmirror", instance="c:3000", match="corp.example"}', values: "0x500"}
      - {series: 'modmirror_feed_failing{job="modmirror", instance="c:3000"}', values: "0x500"}
      - {series: 'modmirror_feed_leading{job="modmirror", instance="c:3000"}', values: "0x500"}
      - {series: 'modmirror_feed_behind{job="modmirror", instance="c:3000"}', values: "0x500"}
      - {series: 'modmirror_feed_through_timestamp_seconds{job="modmirror", instance="c:3000"}', values: "0+60x500"}
      - {series: 'modmirror_feed_refused{job="modmirror", instance="c:3000"}', values: "0x500"}
      - {series: 'modmirror_feed_failed{job="modmirror", instance="c:3000"}', values: "0x500"}
      - {series: 'modmirror_connections_closed_total{job="modmirror", instance="c:3000", reason="refused"}', values: "0x500"}
      - {series: 'modmirror_peer_certificate_expires_timestamp_seconds{job="modmirror", instance="c:3000", credentials="token"}', values: "43200+60x500"}
      - {series: 'modmirror_listen_certificate_expires_timestamp_seconds{job="modmirror", instance="c:3000"}', values: "7776000x500"}
      - {series: 'modmirror_tokens_expiring{job="modmirror", instance="c:3000", kind="ci"}', values: "0x500"}
    alert_rule_test:
      - {eval_time: 8h, alertname: ModmirrorAllDown, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorBadBlob, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorBlobNotHealed, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorBlobsMissing, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorCatalogDamaged, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorBucketCredentialExpires, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorCertificateExpired, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorCertificateExpires, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorConflict, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorConnectionsRefused, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorCutOff, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorLinkBroken, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorDiskFault, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorDiskFillsUp, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorDiskFull, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorDiskLow, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorDiverged, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorDown, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorErrors, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorFeedBehind, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorFeedFailing, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorFeedNotFollowed, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorFeedOwed, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorFeedRefused, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorForked, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorOwnSumDBForked, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorRulesOutdated, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorMalware, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorMalwareSuspects, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorMalwareFetched, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorPrivateShadowed, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorTagMoved, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorProblem, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorGarbageNotCollected, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorOwnSumDBKeyUnusable, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorOwnSumDBUnsigned, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorPolicyOutdated, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorAdvisoryFeedFailing, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorLedgerIncomplete, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorEdgeBehind, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorLagging, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorLeaderUnstable, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorListenCertificateExpired, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorTokenExpires, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorListenCertificateExpires, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorNoLeader, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorPeerSendsWrong, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorPeersRefused, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorPrivateUpstreamSilent, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorRefused, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorRestarts, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorRootsDiffer, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorScrubLate, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorScrubStuck, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorSlow, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorTilesBehind, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorTreeHeadOld, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorUncommitted, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorUnderReplicated, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorUpstreamFailing, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorUpstreamRefuses, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorVerificationFailed, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorPrivateSourceRefuses, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorVoterLost, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorWANWasted, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorZoneBehind, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorZoneSilent, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorOverSizeLimit, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorZipsNotDeleted, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorBucketFailing, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorBucketBehind, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorBucketForeign, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorSecondHistory, exp_alerts: []}
      - {eval_time: 8h, alertname: ModmirrorBackupOverdue, exp_alerts: []}
