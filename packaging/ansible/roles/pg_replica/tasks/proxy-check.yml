---
# Runs on the applications' hosts before the cluster is built. It installs nothing.
- name: Check that the proxy's programs are new enough
  pg_replica_version_check:
    package: "{{ pg_replica_program.key }}"
    oldest: "{{ pg_replica_program.value }}"
    needed_by: a proxy
    hint: Add a repository that has a newer one, or use Debian 12, Ubuntu 24.04 or a later release on this host.
  loop: "{{ pg_replica_oldest_for_proxy | dict2items }}"
  loop_control:
    loop_var: pg_replica_program
