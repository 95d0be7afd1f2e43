---
# meta/argument_specs.yml describes these variables, and those that have no default.
pg_replica_nodes_group: pg_replica_nodes
pg_replica_package_directory: ""
pg_replica_repository_url: ""
pg_replica_repository_key: ""
pg_replica_version: ""
pg_replica_node_packages: []
pg_replica_setup_options: []
pg_replica_first_node_options: []
pg_replica_restart: true
pg_replica_backup_repo: ""
pg_replica_backup_options: []
pg_replica_backup_passphrase: ""
pg_replica_backup_secrets: ""
pg_replica_backup_ssh_key: ""
pg_replica_backup_known_hosts: ""
pg_replica_virtual_ip: ""
pg_replica_postgres_exporter: false
pg_replica_proxy_token_options: []
pg_replica_proxy_options: []
