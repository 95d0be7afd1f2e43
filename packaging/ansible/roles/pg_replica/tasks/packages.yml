---
# Installs pg_replica_package and pg_replica_other_packages. Neither an installation nor an upgrade restarts a node.
- name: Check where the packages come from
  ansible.builtin.assert:
    that: >-
      not pg_replica_uses_repository
      or (pg_replica_repository_url is match('[a-z]+:/[^\s@]+\Z') and pg_replica_repository_key | length > 0)
    fail_msg: >-
      Set pg_replica_package_directory to the directory that scripts/package.sh --cluster has filled. Or set pg_replica_repository_key
      and pg_replica_repository_url, which must be a URL without spaces or credentials. Put a password in /etc/apt/auth.conf.d.
    quiet: true

- name: Look at the installed package
  pg_replica_package_info:
    name: "{{ pg_replica_package }}"
    version: "{{ pg_replica_version | string }}"
    directory: "{{ pg_replica_package_directory }}"
    files: "{{ [] if pg_replica_uses_repository else query('ansible.builtin.fileglob', pg_replica_files ~ '/*.deb') | map('basename') | list }}"
    others: "{{ pg_replica_other_packages }}"
  register: pg_replica_installation

# A run that has nothing to install depends neither on the repository nor on the files.
- name: Prepare the installation
  when: pg_replica_needs_file or pg_replica_needs_repository or pg_replica_installation.lacks_others
  block:
    - name: Create a temporary directory
      ansible.builtin.tempfile:
        state: directory
      register: pg_replica_temporary
      check_mode: false
      changed_when: false

    - name: Let apt read that directory
      ansible.builtin.file:
        path: "{{ pg_replica_temporary.path }}"
        mode: "0755"
      check_mode: false
      changed_when: false
      diff: false

    - name: Copy the package, or the repository's key
      ansible.builtin.copy:
        src: "{{ pg_replica_repository_key if pg_replica_uses_repository else pg_replica_files ~ '/' ~ pg_replica_installation.file }}"
        dest: "{{ pg_replica_copy }}"
        mode: "0644"
      check_mode: false
      changed_when: false
      diff: false
      when: pg_replica_needs_file or pg_replica_needs_repository

    - name: Check that apt can install everything
      pg_replica_apt_trial:
        packages: "{{ pg_replica_wanted_package + pg_replica_other_packages }}"
        directory: "{{ pg_replica_temporary.path }}"
        source: "{{ pg_replica_source | replace(pg_replica_keyring, pg_replica_copy) if pg_replica_needs_repository else '' }}"

    # In check mode, Ansible's module would have to install python3-apt first.
    - name: Report the package
      ansible.builtin.debug:
        msg: "{{ inventory_hostname }} would get {{ pg_replica_installation.file }}."
      changed_when: true
      when: ansible_check_mode and pg_replica_needs_file

    - name: Install pg_replica from the file
      ansible.builtin.apt:
        deb: "{{ pg_replica_copy }}"
      when: not ansible_check_mode and pg_replica_needs_file
  always:
    - name: Remove the temporary directory
      ansible.builtin.file:
        path: "{{ pg_replica_temporary.path }}"
        state: absent
      check_mode: false
      changed_when: false
      diff: false
      when: pg_replica_temporary.path is defined

- name: Install from the repository
  when: pg_replica_uses_repository
  block:
    - name: Install the repository's key
      ansible.builtin.copy:
        src: "{{ pg_replica_repository_key }}"
        dest: "{{ pg_replica_keyring }}"
        mode: "0644"
      register: pg_replica_key_file

    - name: Add the repository
      ansible.builtin.copy:
        content: "{{ pg_replica_source }}"
        dest: /etc/apt/sources.list.d/pg_replica.sources
        mode: "0644"
      register: pg_replica_source_file

    # The trial has updated the lists of the sources that the machine had before.
    - name: Update apt's package lists # noqa: no-handler
      ansible.builtin.apt:
        update_cache: true
      changed_when: false
      when: not ansible_check_mode and (pg_replica_key_file is changed or pg_replica_source_file is changed)

    # In check mode, apt does not know a repository that would only have been added.
    - name: Install pg_replica from the repository
      ansible.builtin.apt:
        name: "{{ pg_replica_package_spec }}"
        state: "{{ 'latest' if pg_replica_version == 'latest' else 'present' }}"
      when: not (ansible_check_mode and (pg_replica_key_file is changed or pg_replica_source_file is changed))

- name: Install the other packages
  ansible.builtin.apt:
    name: "{{ pg_replica_other_packages }}"
  register: pg_replica_others
  when: pg_replica_other_packages | length > 0 and (pg_replica_installation.is_installed or not ansible_check_mode)
