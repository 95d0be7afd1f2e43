---
# Replaces a query of postgres_exporter before 0.16, which fails on a standby that has replication slots.
# From 0.20 on, it would duplicate the metrics of a collector instead, and so fail every scrape.
pg_replication_slots:
  query: >-
    SELECT slot_name, database, active,
    pg_wal_lsn_diff(CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_lsn() END, restart_lsn)
    FROM pg_replication_slots
  metrics:
    - slot_name: { usage: LABEL, description: Name of the slot }
    - database: { usage: LABEL, description: Database of a logical slot }
    - active: { usage: GAUGE, description: Whether the slot is in use }
    - pg_wal_lsn_diff: { usage: GAUGE, description: Bytes of WAL that the slot keeps }
