# Prometheus alert rules for NeoKV. docs/alerts.md says what to do about each.
#
# They expect the jobs and the label `cluster` of prometheus.yml beside this file.
groups:
  - name: neokv
    rules:
      # One series for each standalone server and each cluster.
      - record: neokv:backup_timestamp_seconds
        expr: >-
          neokv_backup_timestamp_seconds{job="neokv"}
          or max by (cluster) (neokv_backup_timestamp_seconds{job="neostore"})

      - alert: NeoKVServerDown
        expr: up{job=~"neokv|neostore|neometa"} == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} does not answer scrapes."
          runbook: docs/alerts.md#neokvserverdown

      - alert: NeoKVAllDown
        expr: up{job="neokv"} == 0 or max by (cluster, job) (up{job=~"neostore|neometa"}) == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "No {{ $labels.job }} of {{ or $labels.instance $labels.cluster }} answers scrapes."
          runbook: docs/alerts.md#neokvalldown

      - alert: NeoKVNotReady
        expr: neokv_ready == 0
        for: 15m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} is not ready."
          runbook: docs/alerts.md#neokvnotready

      - alert: NeoKVQuorumLost
        expr: >-
          neokv_raft_regions_without_quorum{job=~"neokv|neostore"} > 0
          or neokv_cluster_regions_without_quorum > 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} sees {{ $value }} Regions without a quorum."
          runbook: docs/alerts.md#neokvquorumlost

      - alert: NeoKVNoLeader
        expr: >-
          neokv_raft_regions_without_leader{job=~"neokv|neostore"} > 0
          or neokv_cluster_regions_without_leader > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} sees {{ $value }} Regions without a leader."
          runbook: docs/alerts.md#neokvnoleader

      - alert: NeoKVUnderReplicated
        expr: max by (cluster) (neokv_cluster_regions_under_replicated) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} Regions are short of replicas."
          runbook: docs/alerts.md#neokvunderreplicated

      - alert: NeoKVNoMetaLeader
        expr: max by (cluster) (neokv_meta_leader) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The meta servers have no leader."
          runbook: docs/alerts.md#neokvnometaleader

      - alert: NeoKVReplicationLag
        expr: neokv_raft_replication_lag_entries > 1000
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "A follower of {{ $labels.instance }} is {{ $value }} log entries behind."
          runbook: docs/alerts.md#neokvreplicationlag

      - alert: NeoKVReplicasDiffer
        expr: increase(neokv_raft_inconsistencies_total[2h]) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} found replicas with different data."
          runbook: docs/alerts.md#neokvreplicasdiffer

      - alert: NeoKVFeedStalled
        expr: neokv_feed_stalled_seconds > 5
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "A Region holds up the change feed on {{ $labels.instance }}."
          runbook: docs/alerts.md#neokvfeedstalled

      - alert: NeoKVFeedReaderBehind
        expr: neokv_feed_reader_lag_seconds > (neokv_journal_retention_seconds > 0) / 2
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A reader of the change feed on {{ $labels.instance }} is {{ $value | humanizeDuration }} behind."
          runbook: docs/alerts.md#neokvfeedreaderbehind

      - alert: NeoKVChangesLost
        expr: increase(neokv_feed_lost_reads_total[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "A reader of the change feed on {{ $labels.instance }} has missed changes."
          runbook: docs/alerts.md#neokvchangeslost

      - alert: NeoKVDiskAlmostFull
        expr: neokv_disk_used_ratio > 0.85
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} is {{ $value | humanizePercentage }} full."
          runbook: docs/alerts.md#neokvdiskalmostfull

      - alert: NeoKVWritesRejected
        expr: neokv_disk_writes_refused == 1 or neokv_raft_log_stalled == 1
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} rejects writes because its disk is full."
          runbook: docs/alerts.md#neokvwritesrejected

      - alert: NeoKVDiskStalled
        expr: neokv_disk_stalled == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} does not complete writes."
          runbook: docs/alerts.md#neokvdiskstalled

      - alert: NeoKVWritesShed
        expr: increase(neokv_writes_shed_total[5m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is overloaded, and has refused writes with BUSY."
          runbook: docs/alerts.md#neokvwritesshed

      - alert: NeoKVExpiryBacklog
        expr: neokv_expiry_lag_seconds > 60
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} removes expired keys {{ $value | humanizeDuration }} late."
          runbook: docs/alerts.md#neokvexpirybacklog

      - alert: NeoKVClockOffset
        expr: abs(neokv_clock_offset_seconds) > 1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "The clock of {{ $labels.instance }} is off by {{ $value | humanizeDuration }}."
          runbook: docs/alerts.md#neokvclockoffset

      - alert: NeoKVCertificateExpiring
        expr: (neokv_certificate_expiry_timestamp_seconds > 0) - time() < 14 * 86400
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "A certificate in --{{ $labels.option }} of {{ $labels.instance }} has {{ $value | humanizeDuration }} left."
          runbook: docs/alerts.md#neokvcertificateexpiring

      - alert: NeoKVBackupTooOld
        expr: time() - (neokv:backup_timestamp_seconds > 0) > 26 * 3600
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The last backup is {{ $value | humanizeDuration }} old."
          runbook: docs/alerts.md#neokvbackuptooold

      - alert: NeoKVNoBackup
        expr: neokv:backup_timestamp_seconds == 0
        for: 26h
        labels:
          severity: warning
        annotations:
          summary: "No backup has been recorded."
          runbook: docs/alerts.md#neokvnobackup

      - alert: NeoKVArchiveBehind
        expr: >-
          time() - (neokv_archive_timestamp_seconds{job="neokv"} > 0
          or max by (cluster) (neokv_archive_timestamp_seconds{job="neostore"}) > 0) > 300
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "The archive of changes is {{ $value | humanizeDuration }} behind."
          runbook: docs/alerts.md#neokvarchivebehind

      - alert: NeoKVImportModeOn
        expr: >-
          neokv_import_mode_namespaces{job="neokv"} > 0
          or max by (cluster) (neokv_import_mode_namespaces{job="neostore"}) > 0
        for: 6h
        labels:
          severity: warning
        annotations:
          summary: "{{ or $labels.instance $labels.cluster }} is in import mode, and does not free expired keys."
          runbook: docs/alerts.md#neokvimportmodeon
