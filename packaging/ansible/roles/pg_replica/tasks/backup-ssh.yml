---
# The cluster passes the repository's settings on to a new node, but not the files that they name.
- name: Create the directory for the SFTP repository's keys
  ansible.builtin.file:
    path: "{{ pg_replica_sftp_directory }}"
    state: directory
    owner: root
    group: postgres
    mode: "0750"

- name: Install the private key for the SFTP repository
  ansible.builtin.copy:
    # A key that lacks its last line end is invalid.
    content: "{{ pg_replica_backup_ssh_key | trim }}\n"
    dest: "{{ pg_replica_sftp_directory }}/key"
    owner: root
    group: postgres
    mode: "0640"
  no_log: true
  diff: false
  when: pg_replica_backup_ssh_key | length > 0

- name: Install the SFTP server's public keys
  ansible.builtin.copy:
    content: "{{ pg_replica_backup_known_hosts | trim }}\n"
    dest: "{{ pg_replica_sftp_directory }}/known_hosts"
    owner: root
    group: postgres
    mode: "0640"
  when: pg_replica_backup_known_hosts | length > 0
