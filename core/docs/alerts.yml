# Alerts for Prometheus. Each cluster is one job, whose name begins with "quorate". The descriptions
# name sections of operations.md.
groups:
  - name: quorate
    rules:
      - alert: QuorateNoLeader
        expr: max by (job) (etcd_server_has_leader{job=~"quorate.*"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No node of {{ $labels.job }} has a leader, so nothing can be written."
          description: Bring a voter back. If that is impossible, see "A lost quorum".

      - alert: QuorateUnreachable
        expr: max by (job) (up{job=~"quorate.*"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus reaches no node of {{ $labels.job }}."
          description: Check the network, and `systemctl status quorate` on the machines.

      - alert: QuorateAlarm
        expr: min by (job, alarm) (quorate_alarm and on (instance) quorate_forwards == 0) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The alarm {{ $labels.alarm }} stops the writes of {{ $labels.job }}."
          description: Run `quoratectl status`. See "A full disk".

      - alert: QuorateDiskNearlyFull
        expr: quorate_disk_free_bytes < 512 * 1024 * 1024
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} has less than 512 MiB free."
          description: See "A full disk".

      - alert: QuorateNodeTakesNoWrites
        expr: quorate_takes_writes == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not write, as with a full or damaged disk."
          description: Run `quoratectl status` for the reason. See "A full disk" and "A lost node".

      # A cluster of one or two machines never survives a failure, and does not raise this alert.
      - alert: QuorateNotHighlyAvailable
        expr: max by (job) (quorate_survivable_failures) == 0 and count by (job) (up) >= 3
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The next failure of a voter stops {{ $labels.job }}."
          description: See "A lost node".

      - alert: QuorateMemberLost
        expr: max by (job, member) (quorate_member_responds) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} does not respond to the leader."
          description: See "A lost node".

      - alert: QuorateMemberBehind
        expr: max by (job, member) (quorate_member_lag_entries) > 1000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} is {{ $value }} log entries behind."
          description: Run `quoratectl status` to see whether its disk or its link is slow.

      - alert: QuorateLeaderChangesOften
        expr: max by (job) (increase(etcd_server_leader_changes_seen_total{job=~"quorate.*"}[15m])) > 4
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} had more than four leaders in 15 minutes."
          description: Look for lost packets, stalled disks and overloaded machines.

      - alert: QuorateSlowDisk
        expr: histogram_quantile(0.9, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job=~"quorate.*"}[5m])) > 0.1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "One fsync in ten takes more than 100 ms at {{ $labels.instance }}."
          description: Stop other writers to that disk, or move the data directory to an SSD.

      - alert: QuorateQuotaNear
        expr: etcd_mvcc_db_total_size_in_use_in_bytes{job=~"quorate.*"} / (etcd_server_quota_backend_bytes > 0) > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The database of {{ $labels.instance }} has reached 80 % of its quota."
          description: See "A full disk".

      - alert: QuorateSqlBudgetNear
        expr: quorate_sql_live_bytes > 0.8 * quorate_sql_live_limit_bytes
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The SQL databases have reached 80 % of their limit on {{ $labels.instance }}."
          description: Delete rows and run VACUUM, drop a database, or grow the volume.

      - alert: QuorateDataDiffer
        expr: quorate_member_data_differ == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The data of {{ $labels.member }} differ from those of other members."
          description: Follow the next step that the status names.

      - alert: QuorateNoCompaction
        expr: etcd_debugging_mvcc_current_revision{job=~"quorate.*"} - etcd_debugging_mvcc_compact_revision > 1e6 and changes(etcd_debugging_mvcc_compact_revision[2h]) == 0
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps a million revisions, and nobody compacts them."
          description: Set auto-compaction-retention on every node.

      - alert: QuorateCertificateNearItsEnd
        expr: quorate_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} was not renewed, and ends within 30 days."
          description: Check the node's clock, and read in its log why the renewal fails.
