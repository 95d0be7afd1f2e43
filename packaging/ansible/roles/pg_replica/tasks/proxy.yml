---
- name: Look at the machine
  pg_replica_info:
    proxy_options: "{{ pg_replica_proxy_options }}"
  register: pg_replica_machine

- name: Install the package
  ansible.builtin.import_tasks: packages.yml
  vars:
    pg_replica_package: pg-replica-proxy
    pg_replica_other_packages: []

# The survey runs once, so its condition must be the same for all hosts.
- name: Find the cluster
  ansible.builtin.import_tasks: survey.yml
  when: not ansible_check_mode and pg_replica_nodes_group in groups

- name: Check that the proxy serves this cluster
  ansible.builtin.assert:
    that: not pg_replica_serves_other or pg_replica_proxy_options | select('match', '--(move|node-address)') | list | length > 0
    fail_msg: >-
      This proxy serves the cluster at {{ pg_replica_machine.proxy_nodes | join(', ') }}, not that of the group {{ pg_replica_nodes_group }}.
      For a second proxy, add --directory, --primary-port, --read-port and --pooled-port to pg_replica_proxy_options.
      To move this one and its applications, add --move. If all nodes have new addresses, add --node-address.
    quiet: true

- name: Get a token for each new proxy
  when: not ansible_check_mode and pg_replica_needs_token
  block:
    - name: Check that there is a cluster
      ansible.builtin.assert:
        that: pg_replica_member | length > 0
        fail_msg: "{{ pg_replica_why_no_member }}"
        quiet: true

    # An imported task would need its delegate even when it is skipped.
    - name: Get a proxy token
      ansible.builtin.include_tasks: token.yml
      vars:
        pg_replica_token_arguments: "{{ ['proxy', 'token'] + pg_replica_proxy_token_options }}"

- name: Report the new proxies
  ansible.builtin.debug:
    msg: "{{ inventory_hostname }} would get a proxy."
  changed_when: true
  when: ansible_check_mode and not pg_replica_machine.has_proxy

- name: Set up the proxy
  when: pg_replica_machine.has_proxy or not ansible_check_mode
  block:
    - name: Run proxy setup
      pg_replica_command:
        arguments: "{{ ['proxy', 'setup', '--format=json'] + pg_replica_proxy_options }}"
        secret_files:
          --token-file: "{{ pg_replica_token.stdout if pg_replica_needs_token else '' }}"
      register: pg_replica_proxy

    - name: Tell later tasks the applications' URL
      ansible.builtin.set_fact:
        pg_replica_url: "{{ pg_replica_proxy.output.url }}"
        pg_replica_verified_url: "{{ pg_replica_proxy.output.verified_url | default(none) }}"
