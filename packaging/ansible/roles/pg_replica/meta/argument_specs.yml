---
argument_specs:
  main:
    short_description: Make the hosts nodes of a cluster
    options:
      pg_replica_package_directory: &package_directory
        description: The directory on the control machine that has the files of scripts/package.sh --cluster. If empty, the repository is used.
        type: str
        default: ""
      pg_replica_repository_url: &repository_url
        description: The base URL of a release, which has the apt repository below it.
        type: str
        default: ""
      pg_replica_repository_key: &repository_key
        description: The repository's public key, as a file on the control machine.
        type: path
        default: ""
      pg_replica_version: &version
        description: The version of pg_replica's package, or "latest". By default, an installed package is kept.
        type: str
        default: ""
      pg_replica_nodes_group: &nodes_group
        description: The inventory group that has all nodes of this cluster, and no others.
        type: str
        default: pg_replica_nodes
      pg_replica_postgres_version:
        description: The major version of PostgreSQL.
        type: int
        required: true
      pg_replica_node_packages:
        description: Other packages that a node needs before it is set up, such as extensions.
        type: list
        elements: str
        default: []
      pg_replica_setup_options:
        description: Arguments for "pg_replica setup" on this host.
        type: list
        elements: str
        default: []
      pg_replica_first_node_options:
        description: Further arguments for the "pg_replica setup" that creates the cluster.
        type: list
        elements: str
        default: []
      pg_replica_config:
        description: The whole cluster configuration, for "pg_replica config apply". If undefined, it is left alone.
        type: dict
      pg_replica_restart:
        description: Whether to carry out pending restarts, one node at a time.
        type: bool
        default: true
      pg_replica_backup_repo:
        description: The repository for "pg_replica backup setup". If empty, the backups are left alone.
        type: str
        default: ""
      pg_replica_backup_options:
        description: Further arguments for "pg_replica backup setup".
        type: list
        elements: str
        default: []
      pg_replica_backup_passphrase:
        description: The passphrase that encrypts the repository. A new one in S3, Azure or SFTP needs it, or the option --no-encryption.
        type: str
        default: ""
      pg_replica_backup_secrets:
        description: The text of the file for --options-file, which has the keys for S3 or Azure.
        type: str
        default: ""
      pg_replica_backup_ssh_key:
        description: The text of the private key with which the data nodes log in to an SFTP repository.
        type: str
        default: ""
      pg_replica_backup_known_hosts:
        description: The SFTP server's public keys, as ssh-keyscan prints them.
        type: str
        default: ""
      pg_replica_virtual_ip:
        description: A free IPv4 address in the data nodes' network, which the primary takes.
        type: str
        default: ""
      pg_replica_postgres_exporter:
        description: Whether to run postgres_exporter on each data node.
        type: bool
        default: false
  proxy:
    short_description: Run a proxy on each application's host
    options:
      pg_replica_package_directory: *package_directory
      pg_replica_repository_url: *repository_url
      pg_replica_repository_key: *repository_key
      pg_replica_version: *version
      pg_replica_nodes_group: *nodes_group
      pg_replica_proxy_token_options:
        description: Arguments for "pg_replica proxy token", which runs once for each new host.
        type: list
        elements: str
        default: []
      pg_replica_proxy_options:
        description: Arguments for "pg_replica proxy setup".
        type: list
        elements: str
        default: []
