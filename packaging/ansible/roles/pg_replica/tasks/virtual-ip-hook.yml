---
# Installs the hook, before the cluster configuration names it.
- name: Install the hook for the virtual IP address
  ansible.builtin.template:
    src: vip.j2
    dest: "{{ pg_replica_hook }}"
    mode: "0755"

# This follows the new hook, because the primary's agent would make the former hook add its address again.
- name: Give up the former virtual IP address
  ansible.builtin.command:
    argv: "{{ pg_replica_remove_former_virtual_ip }}"
  changed_when: true
  when: pg_replica_network.former_virtual_ip not in [[], pg_replica_network.virtual_ip]

# A rule for "ip" itself would let postgres run any program as root.
- name: Let postgres run the hook as root
  ansible.builtin.copy:
    content: |
      postgres ALL=(root) NOPASSWD: {{ pg_replica_hook }} primary, {{ pg_replica_hook }} standby, {{ pg_replica_hook }} fenced
    dest: /etc/sudoers.d/pg_replica-vip
    mode: "0440"
    validate: visudo -cf %s
