/** Explains the Patroni settings that have no place in the cluster configuration. */

const reasons: ReadonlyArray<readonly [path: RegExp, reason: string]> = [
  [
    /^(namespace|etcd3?|consul|zookeeper|exhibitor|kubernetes|raft|failsafe_mode)$/,
    "not needed without a separate DCS",
  ],
  [/^(loop_wait|retry_timeout)$/, "derived from pg_replica.failover_timeout_ms"],
  [/^watchdog$/, "not needed; each backend checks the primary's lease"],
  [/^(check_timeline|postgresql\.(use_pg_rewind|use_slots|remove_data_directory_on_\w+))$/, "always enabled"],
  [/^(master|primary)_start_timeout$/, "a crash of the primary always causes a failover"],
  [/^tags\.replicatefrom$/, "add it to pg_replica.tags once the upstream has joined"],
  [/^pause$/, 'use "pg_replica pause"'],
  [
    /^standby_cluster$/,
    'create a new standby cluster with "pg_replica init": host and port go in --upstream, primary_slot_name in --upstream-slot, and restore_command in --restore-command',
  ],
  [/^citus$/, "not supported; do not migrate this cluster"],
  [/^ignore_slots$/, "not needed; pg_replica does not drop undeclared slots"],
  [/^bootstrap\.(?!dcs$)\w+$/, "used only to create a database"],
  [/^postgresql\.(pgpass|authentication\.replication\.password)$/, "put passwords in ~/.pgpass"],
  [/^postgresql\.authentication\.superuser\.password$/, "put it in ~/.pgpass if local logins need a password"],
  [/^postgresql\.authentication\.rewind$/, "the replication role also runs pg_rewind"],
  [/^postgresql\.authentication\.\w+\.\w+$/, "add connection options to --advertise-dsn"],
  [
    /^postgresql\.(callbacks|pre_promote)$/,
    "adapt the scripts to pg_replica.on_role_change and pg_replica.pre_promote",
  ],
  [/^postgresql\.create_replica_methods?$/, "adapt the command to pg_replica.clone_command"],
  [/^tags\.clonefrom$/, "set pg_replica.clone_from = standby"],
  [/^restapi\.allowlist\w*$/, "no equivalent; use a firewall"],
  [/^(postgresql\.use_unix_socket\w*|restapi\.connect_address|ctl)$/, "not needed"],
  [/^restapi\.authentication$/, "set pg_replica.http_token_file; until then the HTTP API is read-only"],
  [/^restapi\.keyfile_password$/, 'not supported; remove the password from the key with "openssl pkey"'],
  [/^restapi\.((key|ca)file|verify_client)$/, "Patroni ignores it without certfile"],
  [/^log$/, "the agent writes to the server log; see pg_replica.log_level"],
];

export const syncPriorityReason =
  "in quorum mode the fastest standbys confirm each commit, so there is no order to set; exclude a node with nosync, or set quorum.second_site";

export const nostreamReason =
  'every member streams, because an archive can hold WAL that a failover discarded, so this node was tagged nosync instead; for a copy that reads only the archive, create a standby cluster with "pg_replica init --restore-command"';

export function whyUnmapped(path: string): string | undefined {
  const key = path.replace(/^bootstrap\.dcs\./, "");
  return reasons.find(([pattern]) => pattern.test(key))?.[1];
}
