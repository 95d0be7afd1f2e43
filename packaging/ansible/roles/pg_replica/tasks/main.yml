---
- name: Check the inventory
  ansible.builtin.assert:
    that: pg_replica_nodes_group in group_names
    fail_msg: Host {{ inventory_hostname }} is not in the group {{ pg_replica_nodes_group }}, which must have all nodes of its cluster.
    quiet: true

- name: Look at the machine
  pg_replica_info:
  register: pg_replica_machine

- name: Look at the machine's networks
  pg_replica_network_info:
    hosts: "{{ pg_replica_inventory_addresses }}"
    virtual_ip: "{{ pg_replica_virtual_ip if pg_replica_has_hook else '' }}"
  register: pg_replica_network

- name: Check that the virtual IP address can have the hook
  ansible.builtin.assert:
    that: >-
      'pg_replica.on_role_change' not in pg_replica_config | default({}) | to_json
    fail_msg: pg_replica_virtual_ip needs pg_replica.on_role_change, which pg_replica_config also sets. Remove one of the two.
    quiet: true
  when: pg_replica_wants_hook

# backup setup would refuse it only after the cluster has been built.
- name: Check that pgBackRest is new enough
  pg_replica_version_check:
    package: pgbackrest
    oldest: "{{ pg_replica_pgbackrest_need.oldest }}"
    needed_by: "{{ pg_replica_pgbackrest_need.by }}"
    hint: The PGDG repository has a current version; see https://www.postgresql.org/download/linux/.
    version_command: [pgbackrest, version]
  any_errors_fatal: true
  when: pg_replica_backup_repo | length > 0 and pg_replica_is_data_node and pg_replica_machine.state != 'node'

- name: Install the packages
  ansible.builtin.import_tasks: packages.yml
  vars:
    pg_replica_package: postgresql-{{ pg_replica_postgres_version }}-pg-replica
    pg_replica_other_packages: >-
      {{ pg_replica_node_packages + (['pgbackrest'] if pg_replica_backup_repo else [])
         + (['iproute2', 'iputils-arping', 'sudo'] if pg_replica_has_hook else [])
         + (['prometheus-postgres-exporter'] if pg_replica_has_exporter else []) }}

- name: Install the hook
  ansible.builtin.import_tasks: virtual-ip-hook.yml
  when: pg_replica_has_hook and not pg_replica_lacks_packages

- name: Install the keys for an SFTP repository
  ansible.builtin.import_tasks: backup-ssh.yml
  when: pg_replica_sftp_options | length > 0 and pg_replica_is_data_node and not pg_replica_lacks_packages

# This starts a stopped node. Without --yes, setup refuses a new address or port, which would restart all nodes at once.
# If only its final checks fail, the node is running, and the new configuration or backup settings may be the cure.
- name: Repeat setup on the existing nodes
  pg_replica_command:
    arguments: "{{ ['setup', '--no-token', '--format=json'] + pg_replica_setup_options | reject('in', ['--yes', '-y']) | list }}"
    unconfirmed_hint: >-
      The role moves no node, because it would stop all of them at once. Restore the former address and ports in
      pg_replica_setup_options. Or first run "pg_replica setup" with the new ones by hand, on one node at a time.
  register: pg_replica_repeated
  failed_when: pg_replica_repeated.output is not defined
  when: pg_replica_machine.state == 'node'

- name: Find the cluster
  ansible.builtin.import_tasks: survey.yml

# backup setup would refuse it only after the cluster has been built. An existing cluster may already use the repository.
- name: Check that the backups are encrypted, or that this is declined
  ansible.builtin.assert:
    that: >-
      pg_replica_backup_passphrase | length > 0 or 'repo1-cipher-' in pg_replica_backup_secrets
      or pg_replica_backup_options | select('search', '^--no-encryption$|^--passphrase-file|^--options-file|repo1-cipher-') | list | length > 0
    fail_msg: >-
      The backups in {{ pg_replica_backup_repo }} would have the data and the configuration's secrets unencrypted.
      Set pg_replica_backup_passphrase, or decline with --no-encryption in pg_replica_backup_options.
    quiet: true
  when: pg_replica_backup_repo is match('(s3|azure|sftp):') and pg_replica_founder | length > 0

- name: Look for members that the inventory lacks
  pg_replica_info:
    expected_members: "{{ pg_replica_known_names }}"
  when: pg_replica_known_names | length > 0 and pg_replica_machine.state == 'node'

- name: Create the new nodes
  when: pg_replica_machine.state != 'node'
  block:
    - name: Check that there is a cluster to join, or that none can exist
      ansible.builtin.assert:
        that: pg_replica_member | length > 0 or pg_replica_founder in ansible_play_batch
        fail_msg: "{{ pg_replica_why_no_member }}"
        quiet: true

    - name: Report the new nodes
      ansible.builtin.debug:
        msg: "{{ inventory_hostname }} would {{ 'create' if inventory_hostname == pg_replica_founder else 'join' }} the cluster."
      changed_when: true
      when: ansible_check_mode

    # setup would take the address of the default route. Each node that joins takes the address that leads to this one.
    - name: Find the first node's address in the inventory's network
      pg_replica_network_info:
        hosts: "{{ pg_replica_inventory_addresses }}"
        find_address: true
      register: pg_replica_first_network
      when: not ansible_check_mode and inventory_hostname == pg_replica_founder and pg_replica_machine.state == 'empty'

    # Of two values for one option, the later counts.
    - name: Create the cluster
      pg_replica_command:
        arguments: "{{ pg_replica_new_node_arguments + pg_replica_address_options + pg_replica_setup_options + pg_replica_first_node_options }}"
      vars:
        pg_replica_address_options: "{{ ['--address=' ~ pg_replica_first_network.address] if pg_replica_first_network.address | default('') else [] }}"
      register: pg_replica_founded
      when: not ansible_check_mode and inventory_hostname == pg_replica_founder

    # The cluster admits one member at a time, and a token must not expire while another node copies the database.
    - name: Join the cluster, one host after another
      ansible.builtin.include_tasks: join.yml
      loop: "{{ ansible_play_batch }}"
      loop_control:
        loop_var: pg_replica_joining
      when:
        - not ansible_check_mode
        - inventory_hostname == pg_replica_joining
        - inventory_hostname != pg_replica_founder

# A host that has come this far runs a node, except in check mode. A dry run would also miss the packages that are still to come.
- name: Choose the host that runs the commands for the whole cluster
  ansible.builtin.set_fact:
    pg_replica_speaks_for_cluster: "{{ [inventory_hostname] == pg_replica_running_nodes[:1] and not pg_replica_lacks_packages }}"
  vars:
    pg_replica_running_nodes: "{{ ansible_play_batch | select('in', pg_replica_existing if ansible_check_mode else ansible_play_batch) | list }}"

- name: Apply the cluster configuration
  pg_replica_command:
    arguments: [config, apply, "-", --yes, --format=json]
    stdin: "{{ pg_replica_config | combine(pg_replica_hook_config if pg_replica_wants_hook else {}, recursive=true) | to_json }}"
  when: pg_replica_speaks_for_cluster and pg_replica_config is defined

- name: Change only the hook in a configuration that the role does not own
  pg_replica_command:
    arguments: "{{ ['config'] + pg_replica_hook_change + ['--yes', '--format=json'] }}"
  vars:
    pg_replica_had_hook: "{{ ansible_play_batch | map('extract', hostvars, ['pg_replica_network', 'former_virtual_ip']) | select | list | length > 0 }}"
    pg_replica_hook_change: >-
      {{ ['set', 'pg_replica.on_role_change=' ~ pg_replica_hook] if pg_replica_wants_hook else ['unset', 'pg_replica.on_role_change'] }}
  when: pg_replica_speaks_for_cluster and pg_replica_config is not defined and (pg_replica_wants_hook or pg_replica_had_hook)

- name: Set up the backups
  pg_replica_command:
    arguments: "{{ ['backup', 'setup', '--yes', '--format=json', '--repo=' ~ pg_replica_backup_repo] + pg_replica_sftp_options + pg_replica_backup_options }}"
    secret_files:
      --passphrase-file: "{{ pg_replica_backup_passphrase }}"
      --options-file: "{{ pg_replica_backup_secrets }}"
  when: pg_replica_speaks_for_cluster and pg_replica_backup_repo | length > 0

- name: Carry out pending restarts, one node at a time
  pg_replica_command:
    arguments: [restart, --rolling, --pending, --yes, --format=json]
  when: pg_replica_speaks_for_cluster and pg_replica_restart | bool

- name: Repeat the checks that have failed
  pg_replica_command:
    arguments: [doctor]
  check_mode: false
  changed_when: false
  when: pg_replica_repeated.rc | default(0) != 0

- name: Look at the finished node
  pg_replica_info:
  register: pg_replica_finished

- name: Tell later tasks which host is the primary
  ansible.builtin.set_fact:
    pg_replica_is_primary: "{{ pg_replica_finished.primary in pg_replica_own_name }}"
  vars:
    pg_replica_own_name: >-
      {{ [pg_replica_repeated, pg_replica_founded, pg_replica_joined | default({})]
         | selectattr('output', 'defined') | map(attribute='output.node') | list }}

- name: Set up the virtual IP address
  ansible.builtin.import_tasks: virtual-ip.yml

- name: Set up postgres_exporter
  ansible.builtin.import_tasks: exporter.yml
  when: pg_replica_has_exporter and not pg_replica_lacks_packages and pg_replica_finished.port is not none
