# Alerts for one Quorate grid. List this file under rule_files. `next` is the command to run.
groups:
  - name: quorate
    rules:
      - alert: QuorateGridDown
        expr: absent(quorate_ready)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No instance reports metrics: the grid is down, or Prometheus cannot reach it"
          next: "quorate-admin gridDisplay"
      - alert: QuorateScrapeFailing
        expr: up == 0 and on (job, instance) last_over_time(quorate_ready[1d])
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has stopped reporting metrics"
          next: "quorate-admin gridDisplay"
      - alert: QuorateInstanceDown
        expr: min by (name) (quorate_instance_up) == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Instance {{ $labels.name }} is down"
          next: "quorate-admin gridDisplay"
      - alert: QuorateDataUnavailable
        expr: max by (database) (quorate_database_unavailable_replica_sets) > 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "A replica set of database {{ $labels.database }} has no majority"
          next: "quorate-admin dbStatus {{ $labels.database }}"
      - alert: QuorateElementFailed
        expr: max by (database) (quorate_database_failed_elements) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "An element of database {{ $labels.database }} has failed"
          next: "quorate-admin dbStatus {{ $labels.database }} -element"
      - alert: QuorateElementDamaged
        expr: quorate_element_damaged == 1
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: "Element {{ $labels.element }} of database {{ $labels.database }} is damaged: check its disk"
          next: "quorate-admin dbStatus {{ $labels.database }} -element"
      - alert: QuorateDamageRepaired
        expr: increase(quorate_repairs_total[1h]) > 0
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has repaired a damaged store: check its disk"
          next: "quorate-admin gridEvents"
      - alert: QuorateLogDamaged
        expr: quorate_log_damaged == 1
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: "The Raft log of {{ $labels.instance }} is damaged, so the instance must be replaced"
          next: "quorate-admin instanceReplace --help"
      - alert: QuorateScrubOverdue
        expr: quorate_element_scrub_age_seconds > on (job, instance) group_left 2 * quorate_scrub_interval_seconds
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Element {{ $labels.element }} of database {{ $labels.database }} has missed a scrub"
          next: "quorate-admin dbVerify {{ $labels.database }}"
      - alert: QuorateNotReady
        expr: quorate_ready == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is not ready: its replicas are lagging or have no leader"
          next: "quorate-admin dbStatus -details"
      - alert: QuorateNoManagement
        expr: max(quorate_management_available) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No management instance is active"
          next: "quorate-admin mgmtExamine"
      - alert: QuorateFrequentFailovers
        expr: sum(increase(quorate_failovers_total[30m])) > 20
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: "More than 20 failovers in 30 minutes"
          next: "quorate-admin failoverLog"
      - alert: QuorateDiskFilling
        expr: predict_linear(quorate_disk_available_bytes[6h], 86400) < 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within a day"
          next: "quorate-admin dbStatus -details"
      - alert: QuorateDiskShort
        expr: quorate_disk_short == 1
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full (down to disk_reserve): writes may be refused"
          next: "quorate-admin dbStatus"
      - alert: QuorateMemoryShort
        expr: quorate_memory_bytes > 0.8 * quorate_memory_limit_bytes
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is near its memory_limit"
          next: "SELECT pid, memory_bytes, query FROM pg_stat_activity ORDER BY 2 DESC"
      - alert: QuorateSessionsShort
        expr: quorate_sessions > 0.9 * quorate_sessions_limit
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is near its max_connections"
          next: "quorate-admin dbStatus -connections"
      - alert: QuorateLongTransaction
        expr: quorate_oldest_transaction_seconds > 1800
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: "A transaction on {{ $labels.instance }} has been open for half an hour"
          next: "quorate-admin xactList DATABASE"
      - alert: QuorateTransactionInDoubt
        expr: quorate_element_oldest_prepared_seconds > 60
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: "A prepared transaction of database {{ $labels.database }} has been in doubt for over a minute"
          next: "quorate-admin xactList {{ $labels.database }}"
      - alert: QuorateSlotLagging
        expr: quorate_replication_slot_retained_bytes > quorate_replication_slot_limit_bytes / 2
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: "Slot {{ $labels.slot }} of database {{ $labels.database }} retains half of max_slot_wal_keep_size"
          next: "quorate-admin dbStatus {{ $labels.database }}"
      - alert: QuorateSlotLost
        expr: quorate_replication_slot_lost == 1
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: "Slot {{ $labels.slot }} of database {{ $labels.database }} is lost, and its consumer gets no changes"
          next: "quorate-admin dbStatus {{ $labels.database }}"
      - alert: QuorateDatabaseWarning
        expr: max by (database) (quorate_database_warnings) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Database {{ $labels.database }} has a warning, such as a failing or overdue backup"
          next: "quorate-admin dbStatus {{ $labels.database }}"
      - alert: QuorateStandbyBehind
        expr: max by (database) (quorate_standby_lag_seconds) > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Standby {{ $labels.database }} is more than a minute behind its primary"
          next: "quorate-admin dbStatus {{ $labels.database }}"
      - alert: QuorateStandbyStopped
        expr: max by (database) (quorate_standby_stopped) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Standby {{ $labels.database }} has stopped, and follows again only after a repair"
          next: "quorate-admin dbStatus {{ $labels.database }}"
      - alert: QuoratePrimarySuperseded
        expr: max by (database) (quorate_standby_superseded) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Database {{ $labels.database }} is read-only, because a standby was promoted in its place"
          next: "quorate-admin dbStatus {{ $labels.database }}"
      - alert: QuorateGridWarning
        expr: max(quorate_grid_warnings) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The grid has a warning, such as a single management instance or an unfinished upgrade"
          next: "quorate-admin gridDisplay"
      - alert: QuorateCertificateEnding
        expr: quorate_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires within 30 days"
          next: "quorate cert instance --help"
