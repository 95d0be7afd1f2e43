---
# The agent runs a new hook only at the next change of role, so the role makes the first call itself.
- name: Look for the virtual IP address
  pg_replica_network_info:
    hosts: "{{ pg_replica_inventory_addresses }}"
    virtual_ip: "{{ pg_replica_virtual_ip }}"
  register: pg_replica_finished_network
  when: pg_replica_has_hook

- name: Give the virtual IP address to the primary
  when: pg_replica_has_hook and pg_replica_is_primary and not pg_replica_finished_network.has_virtual_ip
  block:
    - name: Take the address
      ansible.builtin.command: "{{ pg_replica_hook }} primary"
      changed_when: true

    - name: Look at the primary again
      pg_replica_info:
      register: pg_replica_holder

    - name: Give the address up if the primary has changed meanwhile
      ansible.builtin.command: "{{ pg_replica_hook }} standby"
      changed_when: true
      when: pg_replica_holder.primary != pg_replica_finished.primary

- name: Remove the virtual IP address
  when: pg_replica_drops_hook
  block:
    - name: Remove the hook
      ansible.builtin.file:
        path: "{{ pg_replica_hook_file }}"
        state: absent
      loop: [/etc/sudoers.d/pg_replica-vip, "{{ pg_replica_hook }}"]
      loop_control:
        loop_var: pg_replica_hook_file

    # This comes last, so that the hook cannot add the address again.
    - name: Give up the address
      ansible.builtin.command:
        argv: "{{ pg_replica_remove_former_virtual_ip }}"
      changed_when: true
