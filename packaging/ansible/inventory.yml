---
# The cluster of the tutorial. docs/setup/ansible.md explains the variables.
all:
  vars:
    pg_replica_package_directory: "{{ inventory_dir }}/dist"
    # The first run writes a random password to this file.
    app_password: "{{ lookup('ansible.builtin.password', inventory_dir ~ '/app_password') }}"
    # Ansible then writes no module, and so no secret, to the hosts' disks.
    ansible_pipelining: true

pg_replica_nodes:
  hosts:
    db1: { ansible_host: 10.77.0.2 }
    db2: { ansible_host: 10.77.0.3 }
    db3: { ansible_host: 10.77.0.4 }
  vars:
    # As in the name of the nodes' package.
    pg_replica_postgres_version: 15
    pg_replica_node_packages: [python3-psycopg2]
    # A directory that all nodes have mounted. Without this line, there are no backups.
    pg_replica_backup_repo: /mnt/backups
    # Each run removes whatever this lacks, including changes made with "pg_replica config set".
    pg_replica_config:
      postgresql:
        parameters:
          work_mem: 8MB
        pg_hba:
          - hostssl app app 10.77.0.0/24 scram-sha-256

pg_replica_proxies:
  hosts:
    app: { ansible_host: 10.77.0.5 }
  vars:
    pg_replica_proxy_token_options: [--user=app, --dbname=app]
