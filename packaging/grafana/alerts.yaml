# Prometheus alert rules for pg_replica. Load with rule_files; every node's http_port is a scrape target (/metrics).
# A node in maintenance raises only the last alert, and PgReplicaSingleCopy if no other standby confirms commits.
# When the targets have labels "cluster" or "node" of their own, set honor_labels: true for this job. Otherwise
# Prometheus renames those of pg_replica, and clusters are counted together.
groups:
  - name: pg_replica
    rules:
      - alert: PgReplicaNoPrimary
        expr: sum by (cluster) (pg_replica_writable) == 0 unless max by (cluster) (pg_replica_standby_cluster) == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "No node of cluster {{ $labels.cluster }} accepts writes"
          description: "Run pg_replica explain to see why no node was promoted."
      - alert: PgReplicaTwoPrimaries
        expr: sum by (cluster) (pg_replica_writable) > 1
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "Two nodes of cluster {{ $labels.cluster }} report that they accept writes"
          description: "This is harmless only right after a failover, when one scrape can be out of date."
      - alert: PgReplicaNoMajority
        expr: pg_replica_quorum == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.node }} cannot reach a majority of the members"
      - alert: PgReplicaNodeDown
        expr: min by (cluster, member) (pg_replica_member_maintenance) == 0 and max by (cluster, member) (pg_replica_member_reachable) == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "No node of cluster {{ $labels.cluster }} can reach {{ $labels.member }}"
      - alert: PgReplicaServerDown
        expr: pg_replica_up == 0 and pg_replica_maintenance == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The server of {{ $labels.node }} does not answer its agent"
      - alert: PgReplicaNoMetrics
        expr: max by (cluster) (max_over_time(pg_replica_up{cluster!=""}[1d])) unless max by (cluster) (pg_replica_up) or absent(pg_replica_up)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No node of cluster {{ $labels.cluster }} responds to Prometheus: all are down, or none is scraped"
          description: "If the cluster was decommissioned, this alert ends a day after the last scrape."
      - alert: PgReplicaNotStreaming
        expr: pg_replica_standby == 1 and pg_replica_streaming == 0 and pg_replica_maintenance == 0 unless pg_replica_follows_archive == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Standby {{ $labels.node }} is not streaming"
      - alert: PgReplicaLag
        expr: >-
          pg_replica_lag_bytes > 64 * 1024 * 1024 and pg_replica_maintenance == 0
          unless pg_replica_replay_delay_seconds > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node }} is {{ $value | humanize1024 }}B behind the primary"
      - alert: PgReplicaCertificateExpires
        expr: pg_replica_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "The peer certificate of {{ $labels.node }} expires in {{ $value | humanizeDuration }}"
      - alert: PgReplicaLeaseShort
        expr: pg_replica_lease_remaining_seconds < 0.3 * pg_replica_lease_duration_seconds
        for: 15s
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node }} renews its lease late"
      - alert: PgReplicaFailoverStuck
        expr: max by (cluster) (pg_replica_failover_in_progress) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "A failover of cluster {{ $labels.cluster }} is not completing"
      - alert: PgReplicaWaiting
        expr: max by (cluster) (pg_replica_waiting) == 1 unless max by (cluster) (pg_replica_failover_in_progress) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Cluster {{ $labels.cluster }} is waiting for nodes, so commits may hang"
          description: "Run pg_replica list to see which nodes, and why."
      - alert: PgReplicaFailoverNotReady
        expr: >-
          max by (cluster) (pg_replica_failover_ready) == 0
          unless max by (cluster) (pg_replica_paused) == 1
          unless max by (cluster) (pg_replica_member_maintenance) == 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Cluster {{ $labels.cluster }} could not fail over if its primary failed"
          description: "Run pg_replica doctor for the cause and the fix."
      # The next six rules cover every finding, except those of the checks node, failover and waiting, which the rules above cover.
      # Unlike a rule on pg_replica_commit_copies, the first is silent if a single copy was chosen, as in asynchronous mode.
      - alert: PgReplicaSingleCopy
        expr: max by (cluster) (pg_replica_findings{check="copies"})
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Commits of cluster {{ $labels.cluster }} have only one copy"
          description: "They are lost if the primary's disk is. Run pg_replica doctor to see why no standby confirms them."
      - alert: PgReplicaCommitsLost
        expr: max by (cluster) (pg_replica_findings{check="loss"})
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "A failover of cluster {{ $labels.cluster }} has lost commits, or may have"
          description: "Their WAL is on the former primary. Run pg_replica explain for their number and the directory."
      - alert: PgReplicaStalled
        expr: >-
          max by (cluster, member, check) (pg_replica_findings{check=~"streaming|replay|archiver|slotsync"})
          unless on (cluster, member) pg_replica_member_maintenance == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.member }} has work waiting but does not advance ({{ $labels.check }})"
          description: "Run pg_replica doctor for the cause and the fix."
      - alert: PgReplicaReadinessErrors
        expr: >-
          max by (cluster, member, check) (pg_replica_findings{level="error", check!~"node|failover|waiting|streaming|replay|archiver|slotsync"})
          unless on (cluster, member) pg_replica_member_maintenance == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ or $labels.member $labels.cluster }} needs repair ({{ $labels.check }})"
          description: "Run pg_replica doctor for the cause and the fix."
      - alert: PgReplicaReadinessWarnings
        expr: >-
          max by (cluster, member, check) (pg_replica_findings{level="warning", check!~"node|failover|waiting|copies|loss|streaming|replay|archiver|slotsync"})
          unless on (cluster, member) pg_replica_member_maintenance == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ or $labels.member $labels.cluster }} needs attention ({{ $labels.check }})"
          description: "Run pg_replica doctor for the cause and the fix."
      - alert: PgReplicaReadinessUnknown
        expr: >-
          max by (cluster, member, check) (pg_replica_findings{level="unknown"})
          unless on (cluster, member) pg_replica_member_maintenance == 1
        for: 1h
        labels: { severity: info }
        annotations:
          summary: "A readiness check of {{ or $labels.member $labels.cluster }} cannot run ({{ $labels.check }})"
          description: "Run pg_replica doctor for the cause and the fix."
      - alert: PgReplicaDataDiffers
        expr: pg_replica_data_differences > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The data of {{ $labels.node }} differs from another node's, or is unreadable"
          description: "Run pg_replica doctor for the tables, and pg_replica compare to see which nodes agree."
      - alert: PgReplicaNotRecoverable
        expr: max by (cluster) (pg_replica_backup_recoverable) == 0
        for: 1h
        labels: { severity: critical }
        annotations:
          summary: "Cluster {{ $labels.cluster }} has no backup that can be restored to the present"
          description: "Run pg_replica doctor, and then pg_replica backup now."
      - alert: PgReplicaBackupFailed
        expr: max by (cluster) (pg_replica_backup_failed + pg_replica_backup_verification_failed) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "A backup or verification of cluster {{ $labels.cluster }} has failed"
          description: "Run pg_replica doctor for the cause and the fix."
      - alert: PgReplicaBackupOverdue
        expr: max by (cluster) (pg_replica_backup_overdue) == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "A scheduled backup or verification of cluster {{ $labels.cluster }} has missed two turns"
          description: "Run pg_replica backup list, and pg_replica doctor."
      - alert: PgReplicaPaused
        expr: max by (cluster) (pg_replica_paused) == 1
        for: 1h
        labels: { severity: info }
        annotations:
          summary: "Automatic failover of cluster {{ $labels.cluster }} has been paused for an hour"
      - alert: PgReplicaPendingRestart
        expr: pg_replica_pending_restart == 1
        for: 1h
        labels: { severity: info }
        annotations:
          summary: "{{ $labels.node }} has settings that require a restart"
      - alert: PgReplicaMaintenance
        expr: max by (cluster, member) (pg_replica_member_maintenance) == 1
        for: 1d
        labels: { severity: info }
        annotations:
          summary: "{{ $labels.member }} of cluster {{ $labels.cluster }} has been in maintenance for a day"
