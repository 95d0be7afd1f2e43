---
pg_replica_uses_repository: "{{ pg_replica_package_directory | length == 0 }}"
# Ansible would look for a relative path in several places, and not in the same ones for a pattern and for a file.
pg_replica_files: "{{ pg_replica_package_directory | expanduser | realpath }}"
pg_replica_copy: "{{ pg_replica_temporary.path }}/{{ pg_replica_keyring | basename if pg_replica_uses_repository else pg_replica_installation.file }}"
pg_replica_package_spec: "{{ pg_replica_package ~ ('' if pg_replica_version in ['', 'latest'] else '=' ~ pg_replica_version) }}"
pg_replica_needs_file: "{{ pg_replica_installation.file | length > 0 }}"
pg_replica_needs_repository: >-
  {{ pg_replica_uses_repository and (not pg_replica_installation.is_installed or pg_replica_version | string | length > 0
     or pg_replica_installation.source != pg_replica_source) }}
pg_replica_wanted_package: "{{ [pg_replica_copy] if pg_replica_needs_file else [pg_replica_package_spec] if pg_replica_needs_repository else [] }}"
pg_replica_source: |
  Types: deb
  URIs: {{ pg_replica_repository_url.rstrip('/') }}/apt
  Suites: {{ pg_replica_installation.codename }}
  Components: main
  Signed-By: {{ pg_replica_keyring }}
pg_replica_keyring: /etc/apt/keyrings/pg_replica.{{ 'gpg' if pg_replica_repository_key.endswith('.gpg') else 'asc' }}

# The oldest versions of other programs that pg_replica accepts.
pg_replica_oldest_for_proxy: { haproxy: "2.6" }
pg_replica_pgbackrest_for_major: { "16": "2.46", "17": "2.53.1", "18": "2.55", "19": "2.60" }
pg_replica_postgres_need:
  oldest: "{{ pg_replica_pgbackrest_for_major[pg_replica_postgres_version | string] | default('2.41') }}"
  by: a backup of PostgreSQL {{ pg_replica_postgres_version }}
pg_replica_sftp_need: { oldest: "2.48", by: an SFTP repository }
pg_replica_pgbackrest_need: >-
  {{ pg_replica_sftp_need
     if pg_replica_backup_repo is match('sftp:') and pg_replica_postgres_need.oldest is version(pg_replica_sftp_need.oldest, '<')
     else pg_replica_postgres_need }}

pg_replica_new_node_arguments:
  [setup, --yes, --no-token, --format=json, "--bindir=/usr/lib/postgresql/{{ pg_replica_postgres_version }}/bin"]

# The nodes' addresses, this host's first.
pg_replica_inventory_addresses: >-
  {%- set addresses = [] -%}
  {%- for name in ([inventory_hostname] + groups[pg_replica_nodes_group]) | unique -%}
  {%- set _ = addresses.append(hostvars[name].ansible_host | default(name) | string) -%}
  {%- endfor -%}
  {{ addresses }}

pg_replica_is_data_node: "{{ '--witness' not in pg_replica_setup_options and not pg_replica_machine.is_witness }}"
pg_replica_has_exporter: "{{ pg_replica_postgres_exporter | bool and pg_replica_is_data_node }}"
pg_replica_exporter_needs_query: "{{ pg_replica_exporter_version.stdout | regex_search('^[0-9]+[.][0-9]+') is version('0.16', '<') }}"
pg_replica_psql:
  [runuser, -u, postgres, --, psql, -XwAt, --set=ON_ERROR_STOP=1, "--port={{ pg_replica_finished.port }}"]

pg_replica_sftp_directory: /etc/pg_replica-sftp
pg_replica_sftp_options: >-
  {{ (['--option=repo1-sftp-private-key-file=' ~ pg_replica_sftp_directory ~ '/key'] if pg_replica_backup_ssh_key else [])
     + (['--option=repo1-sftp-known-host=' ~ pg_replica_sftp_directory ~ '/known_hosts'] if pg_replica_backup_known_hosts else []) }}

pg_replica_hook: /usr/local/sbin/pg_replica-vip
pg_replica_wants_hook: "{{ pg_replica_virtual_ip | length > 0 }}"
pg_replica_has_hook: "{{ pg_replica_wants_hook and pg_replica_is_data_node }}"
pg_replica_drops_hook: "{{ not pg_replica_wants_hook and pg_replica_network.former_virtual_ip | length > 0 }}"
pg_replica_remove_former_virtual_ip:
  [ip, "-4", address, flush, to, "{{ pg_replica_network.former_virtual_ip[0].partition('/')[0] }}/32"]
pg_replica_hook_config:
  postgresql:
    parameters:
      pg_replica.on_role_change: "{{ pg_replica_hook }}"

# In check mode, the files and programs of these packages may be missing.
pg_replica_lacks_packages: "{{ ansible_check_mode and (pg_replica_others is changed or not pg_replica_installation.is_installed) }}"

# What tasks/survey.yml has found.
pg_replica_answers: "{{ pg_replica_survey.results | default([]) | selectattr('state', 'defined') | list }}"
pg_replica_silent: "{{ pg_replica_survey.results | rejectattr('state', 'defined') | map(attribute='pg_replica_host') | list }}"
pg_replica_existing: "{{ pg_replica_answers | selectattr('state', 'eq', 'node') | map(attribute='pg_replica_host') | list }}"
pg_replica_unfinished: "{{ pg_replica_answers | selectattr('state', 'eq', 'unfinished') | map(attribute='pg_replica_host') | list }}"

# The nodes' names, or nothing if a host that may be a node has not told its name.
pg_replica_names: "{{ pg_replica_answers | selectattr('state', 'eq', 'node') | map(attribute='name') | list }}"
pg_replica_known_names: "{{ [] if pg_replica_silent or none in pg_replica_names else pg_replica_names }}"

# The rule of "proxy setup" for a new token: one common address is not enough, because a lost node's address may have passed to
# another cluster. False if no node has answered.
pg_replica_serves_other: >-
  {{ pg_replica_machine.has_proxy and pg_replica_hosts | length > 0
     and 2 * (pg_replica_hosts | intersect(pg_replica_proxy_hosts) | length) <= [pg_replica_hosts | length, pg_replica_proxy_hosts | length] | min }}
pg_replica_hosts: "{{ pg_replica_answers | map(attribute='hosts') | flatten | unique | list }}"
pg_replica_proxy_hosts: "{{ pg_replica_machine.proxy_nodes | unique | list }}"
pg_replica_needs_token: "{{ not pg_replica_machine.has_proxy or (pg_replica_serves_other and '--move' in pg_replica_proxy_options) }}"

# The host that can issue tokens, or "".
pg_replica_member: "{{ pg_replica_answers | selectattr('quorum') | map(attribute='pg_replica_host') | first | default('') }}"

# The host that may create the cluster, or "". A host that did not answer may have the only copy of an existing one.
pg_replica_founder: "{{ '' if pg_replica_existing or pg_replica_silent else (pg_replica_unfinished + groups[pg_replica_nodes_group]) | first }}"

pg_replica_why_no_member: "{{ pg_replica_obstacles['no_majority' if pg_replica_existing else 'silent' if pg_replica_silent else 'no_cluster'] }}"
pg_replica_obstacles:
  no_majority: >-
    The cluster exists on {{ pg_replica_existing | join(', ') }}, but no node that answers is connected to a majority.
    Start the nodes, and see "pg_replica doctor" there.
  silent: >-
    Could not inspect {{ pg_replica_silent | join(', ') }}, where a cluster may already exist.
    A new cluster is created only when every host of the group {{ pg_replica_nodes_group }} answers.
  no_cluster: There is no cluster yet. Run the role on {{ pg_replica_founder }}, which creates it.
