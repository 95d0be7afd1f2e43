---
# Any host that fails ends the run, but one that is down does not. any_errors_fatal would end it for both.
- name: Check the applications' hosts before building anything
  hosts: pg_replica_proxies
  become: true
  gather_facts: false
  max_fail_percentage: 0
  ignore_unreachable: true
  tasks:
    - name: Check that a proxy can run
      ansible.builtin.import_role:
        name: pg_replica
        tasks_from: proxy-check

- name: Set up the cluster
  hosts: pg_replica_nodes
  become: true
  gather_facts: false
  pre_tasks:
    # The directory must be mounted already.
    - name: Prepare the directory for the backups
      when: pg_replica_backup_repo is match('/')
      block:
        - name: Create the user postgres before its package would
          ansible.builtin.user:
            name: postgres
            system: true
            home: /var/lib/postgresql
            create_home: false
            shell: /bin/bash

        - name: Look at the directory for the backups
          ansible.builtin.stat:
            path: "{{ pg_replica_backup_repo }}"
            follow: true
          register: backup_directory

        # A new machine on which postgres has another ID must not take the directory away from the running nodes.
        # Below another user's directory, a link could lead to any directory of root's.
        - name: Give that directory to postgres if it still belongs to root
          ansible.builtin.command:
            argv: [sh, -es, --, "{{ pg_replica_backup_repo }}"]
            stdin: |
              cd -P "$1"
              if [ "$PWD" != "$(realpath -s "$1")" ] && namei --owners "$1" | grep -qvE '^(f:| *. root )'; then
                echo "$1 passes through a link that another user can change. Give $PWD to postgres yourself, if you mean it." >&2
                exit 1
              fi
              chown postgres:postgres .
          changed_when: true
          when: backup_directory.stat.uid | default(0) == 0
  roles:
    - pg_replica

- name: Create the application's role and database
  hosts: pg_replica_nodes
  become: true
  become_user: postgres
  gather_facts: false
  # Keeps the superuser's statements from calling other roles' functions.
  environment:
    PGOPTIONS: -c search_path=pg_catalog
  tasks:
    - name: Create the role
      community.postgresql.postgresql_user:
        name: app
        password: "{{ app_password }}"
      when: pg_replica_is_primary

    - name: Create the database
      community.postgresql.postgresql_db:
        name: app
        owner: app
      when: pg_replica_is_primary

- name: Set up the applications' proxies
  hosts: pg_replica_proxies
  become: true
  gather_facts: false
  tasks:
    - name: Run a proxy
      ansible.builtin.import_role:
        name: pg_replica
        tasks_from: proxy

    - name: Show the applications' URL
      ansible.builtin.debug:
        var: pg_replica_url
      when: pg_replica_url is defined
