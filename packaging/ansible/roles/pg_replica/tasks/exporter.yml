---
# Debian's service runs as the user prometheus, which logs in on the server's socket without a password.
- name: Create the exporter's role
  ansible.builtin.command:
    argv: "{{ pg_replica_psql }}"
    chdir: /
    stdin: |
      SELECT 'CREATE ROLE prometheus LOGIN' WHERE to_regrole('prometheus') IS NULL \gexec
      SELECT 'GRANT pg_monitor TO prometheus' WHERE NOT pg_has_role('prometheus', 'pg_monitor', 'USAGE') \gexec
  # Keeps the superuser's statements from calling other roles' functions.
  environment: &safe_path
    PGOPTIONS: -c search_path=pg_catalog
  register: pg_replica_exporter_role
  changed_when: pg_replica_exporter_role.stdout | length > 0
  when: pg_replica_is_primary

- name: Find pg_hba.conf
  ansible.builtin.command:
    argv: "{{ pg_replica_psql + ['--command=SHOW hba_file'] }}"
    chdir: /
  environment: *safe_path
  register: pg_replica_hba_file
  check_mode: false
  changed_when: false

- name: Admit the exporter
  ansible.builtin.command:
    argv: "{{ ['runuser', '-u', 'postgres', '--', 'sh', '-s', '--', pg_replica_hba_file.stdout] + (['--check'] if ansible_check_mode else []) }}"
    chdir: /
    stdin: "{{ lookup('ansible.builtin.file', 'admit-exporter') }}"
  register: pg_replica_exporter_rule
  check_mode: false
  changed_when: pg_replica_exporter_rule.stdout | length > 0

- name: Reload the server # noqa: no-handler
  ansible.builtin.command:
    argv: "{{ pg_replica_psql + ['--command=SELECT pg_reload_conf()'] }}"
    chdir: /
  environment: *safe_path
  changed_when: true
  when: pg_replica_exporter_rule is changed

- name: Point the exporter at the node
  ansible.builtin.lineinfile:
    path: /etc/default/prometheus-postgres-exporter
    regexp: ^DATA_SOURCE_NAME=
    line: DATA_SOURCE_NAME='host=/run/postgresql port={{ pg_replica_finished.port }} user=prometheus dbname=postgres sslmode=disable'
  register: pg_replica_exporter_settings

- name: Find the exporter's version
  ansible.builtin.command:
    argv: [dpkg-query, --show, "--showformat=${source:Upstream-Version}", prometheus-postgres-exporter]
  register: pg_replica_exporter_version
  check_mode: false
  changed_when: false

- name: Install a query that lets an old exporter work on standbys
  ansible.builtin.copy:
    src: exporter-queries.yml
    dest: /etc/prometheus-postgres-exporter-queries.yml
    mode: "0644"
  when: pg_replica_exporter_needs_query

- name: Let the exporter use that query only if it is old
  ansible.builtin.lineinfile:
    path: /etc/default/prometheus-postgres-exporter
    regexp: "{{ '^PG_EXPORTER_EXTEND_QUERY_PATH=' if pg_replica_exporter_needs_query else omit }}"
    line: PG_EXPORTER_EXTEND_QUERY_PATH=/etc/prometheus-postgres-exporter-queries.yml
    state: "{{ 'present' if pg_replica_exporter_needs_query else 'absent' }}"
  register: pg_replica_exporter_queries

- name: Remove that query after an upgrade of the exporter
  ansible.builtin.file:
    path: /etc/prometheus-postgres-exporter-queries.yml
    state: absent
  when: not pg_replica_exporter_needs_query

- name: Start the exporter
  ansible.builtin.service:
    name: prometheus-postgres-exporter
    enabled: true
    state: "{{ 'restarted' if pg_replica_exporter_settings.changed or pg_replica_exporter_queries.changed else 'started' }}"

# A standby has to replay the creation of the role first.
- name: Try the exporter's login
  ansible.builtin.command:
    argv:
      [
        runuser,
        -u,
        prometheus,
        --,
        psql,
        -Xw,
        --host=/run/postgresql,
        "--port={{ pg_replica_finished.port }}",
        --command=SELECT,
        postgres,
      ]
    chdir: /
  register: pg_replica_exporter_login
  changed_when: false
  until: pg_replica_exporter_login.rc == 0
  retries: 10
  delay: 2
  ignore_errors: true

- name: Explain why the exporter has no metrics yet
  ansible.builtin.debug:
    msg: >-
      The exporter cannot log in: {{ pg_replica_exporter_login.stderr | default('') }}
      It needs the role prometheus, which a run on the primary creates, and no earlier rule of pg_hba.conf may match it.
  when: pg_replica_exporter_login is failed
