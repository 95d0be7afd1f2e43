# The commands of "Moving in from a hosted service" (docs/setup/hosted.md). Source this file in Bash after setting three
# associative arrays. Their keys are the two sides of the move, "old" and "new":
#   hosts      the addresses of the side's servers, separated by spaces; ADDRESS:PORT if the port is not 5432
#   login      the rest of the connection string
#   password   the password of that login; also has the key "way_back"
# The functions run in the operator's own shell, so they never exit or change its options.
# shellcheck shell=bash disable=SC2154

_move_bindir='@BINDIR@'

_move_fail() {
  printf 'error: %s\nhint: %s\n' "$1" "$2" >&2
  return 1
}

# _move_sides SIDE...
_move_sides() {
  local side
  for side; do
    [[ $side == old || $side == new ]] ||
      _move_fail "\"$side\" is not a side of the move" 'Use "old" or "new". In step 6, set "from" and "to" first.' || return
  done
}

# _move_escape TEXT: for use between single quotes, in a connection string or in SQL's E'...'.
_move_escape() {
  local text=${1//\\/\\\\}
  printf '%s' "${text//\'/\\\'}"
}

# _move_conninfo SIDE HOST...
_move_conninfo() {
  local side=$1 host addresses='' ports='' failover=''
  for host in "${@:2}"; do
    if [[ $host =~ ^\[(.*)\]:([0-9]+)$ || $host =~ ^([^:]*):([0-9]+)$ ]]; then
      addresses+=,${BASH_REMATCH[1]} ports+=,${BASH_REMATCH[2]}
    else
      addresses+=,$host ports+=,5432
    fi
  done
  # A subscription ignores connect_timeout. Without the TCP options, it would take three minutes to leave a dead host.
  if [[ ${hosts[$side]} == *' '* ]]; then
    failover='target_session_attrs=read-write tcp_user_timeout=10000 keepalives_idle=5 keepalives_interval=1'
  fi
  echo "host=${addresses#,} port=${ports#,} connect_timeout=10 $failover ${login[$side]}"
}

# _move_locate SIDE [OPTIONS]: prints a connection string that begins with the primary. libpq tries hosts in turn, so it
# would wait for a silent one, and give up at a standby that has not replayed a new role or database yet. This asks all
# hosts at once. If none is the primary, it keeps their order and fails.
_move_locate() {
  local listed host conninfo primary ordered=()
  read -ra listed <<<"${hosts[$1]}"
  primary=${listed[0]}
  if ((${#listed[@]} > 1)); then
    read -r primary < <(
      for host in "${listed[@]}"; do
        conninfo="$(_move_conninfo "$1" "$host") ${2:-}"
        PGPASSWORD=${password[$1]} "$_move_bindir/psql" -Xw -d "$conninfo" -c "\\echo $host" </dev/null 2>/dev/null &
      done
    ) || primary=''
  fi
  for host in "${listed[@]}"; do
    if [ "$host" = "$primary" ]; then ordered=("$host" "${ordered[@]}"); else ordered+=("$host"); fi
  done
  echo "$(_move_conninfo "$1" "${ordered[@]}") ${2:-}"
  [ -n "$primary" ]
}

# _move_psql SIDE CONNINFO ARGUMENT...: with the database's own search path, our statements could call an application's function
# or operator in place of PostgreSQL's, and run it with the administrator's rights.
_move_psql() {
  PGPASSWORD=${password[$1]} PGOPTIONS="-c statement_timeout=0 -c client_min_messages=warning ${_move_path--c search_path=pg_catalog}" \
    "$_move_bindir/psql" -XAtqw -v ON_ERROR_STOP=1 -d "$2" "${@:3}"
}

# _move_dump SIDE ARGUMENT...
_move_dump() { PGPASSWORD=${password[$1]} "$_move_bindir/pg_dump" -w -d "$(_move_locate "$1")" "${@:2}"; }

# _move_feed SIDE CONNINFO: prints the SQL literal with which the other side subscribes to this one.
_move_feed() {
  local conninfo=$2 secret=${password[old]}
  [ "$1" = old ] || conninfo+=' user=way_back' secret=${password[way_back]}
  printf "E'%s'" "$(_move_escape "$conninfo password='$(_move_escape "$secret")'")"
}

_move_subscription="SELECT FROM pg_subscription JOIN pg_database d ON d.oid = subdbid
  WHERE subname = 'moving' AND datname = current_database()"

# _move_subscribe FROM TO OPTIONS: keeps a subscription that TO already has.
_move_subscribe() {
  local is_subscriber
  is_subscriber=$(_move_sql "$1" -c "SELECT EXISTS ($_move_subscription)") || return
  [ "$is_subscriber" = f ] ||
    _move_fail "the $1 side follows the $2 side, so changes would go round in a circle" "This step is already done." || return
  _move_sql "$2" <<SQL
SELECT NOT EXISTS ($_move_subscription) AS is_missing \gset
\if :is_missing
CREATE SUBSCRIPTION moving CONNECTION $(_move_feed "$1" "$(_move_locate "$1")") PUBLICATION moving WITH ($3);
\endif
SQL
}

# _move_sql SIDE ARGUMENT...: runs psql on that side's primary.
_move_sql() { _move_sides "${1:-}" && _move_psql "$1" "$(_move_locate "$1")" "${@:2}"; }

# sql SIDE ARGUMENT...: the same with the database's own search path, for the operator's statements.
sql() { _move_path='' _move_sql "$@"; }

# Publishes all tables of the old side by name, which needs no superuser, unless one of them is unfit.
publish() {
  local findings
  findings=$(_move_sql old <<'SQL'
-- These would cancel the copy of a large table, or hide rows from it.
SELECT format('ALTER ROLE SESSION_USER SET %I = 0', name) FROM pg_settings
  WHERE name IN ('statement_timeout', 'transaction_timeout', 'idle_in_transaction_session_timeout', 'row_security') \gexec
-- We run what moving.relations returns, so CREATE SCHEMA must fail if another role has made that schema.
SELECT NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = 'moving' AND pg_get_userbyid(nspowner) = current_user) AS is_missing \gset
\if :is_missing
BEGIN;
CREATE SCHEMA moving;
CREATE TABLE moving.marks (id uuid PRIMARY KEY DEFAULT gen_random_uuid());
CREATE VIEW moving.relations AS
  SELECT c.oid, format('%I.%I', nspname, relname) AS name, relkind AS kind
  FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
  WHERE nspname !~ '^(pg_|information_schema$)' AND (relpersistence = 'p' OR relkind = 'S' AND relpersistence = 'u')
    AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = c.oid AND deptype = 'e');
COMMIT;
\endif
SELECT name || ' has no usable replica identity' FROM moving.relations JOIN pg_class c USING (oid)
  WHERE kind = 'r' AND CASE relreplident
    WHEN 'f' THEN EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attgenerated <> '')
    WHEN 'd' THEN NOT EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary AND indimmediate)
    ELSE NOT EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisreplident) END;
SELECT name || ' forces row security' FROM moving.relations JOIN pg_class c USING (oid)
  WHERE kind = 'r' AND relforcerowsecurity AND row_security_active(oid);
SQL
  ) || return
  if [ -n "$findings" ]; then
    echo "$findings"
    _move_fail "these tables cannot be published" 'Correct them as step 3 describes, and run "publish" again.'
    return
  fi
  _move_sql old <<'SQL'
SELECT 'CREATE PUBLICATION moving FOR TABLE ' || string_agg('ONLY ' || name, ', ') FROM moving.relations WHERE kind = 'r' \gexec
SQL
}

dump_schema() { _move_dump old --create --schema-only --no-subscriptions --no-tablespaces --file schema.sql; }

load_schema() { _move_psql new "$(_move_locate new dbname=postgres)" --file schema.sql >/dev/null; }

# Subscribes the old side to the new one, and drops the subscription without having enabled it.
try_way_back() {
  _move_sql new <<<"SELECT format('GRANT CONNECT ON DATABASE %I TO way_back', current_database()) \gexec" &&
    _move_sql old <<SQL
CREATE SUBSCRIPTION moving CONNECTION $(_move_feed new "$(_move_locate new)") PUBLICATION moving
  WITH (copy_data = false, enabled = false);
DROP SUBSCRIPTION moving;
SQL
}

copy_rows() { _move_subscribe old new 'copy_data = true' && catch_up old new; }

# catch_up FROM TO: writes a mark, and waits until all tables have been copied and the mark has arrived. Meanwhile it keeps
# the primary of FROM first in the subscription, and ends a worker that waits for a frozen server, which it would do for ever.
catch_up() {
  local source target moved mark has_arrived
  _move_sides "${1:-}" "${2:-}" || return
  source=$(_move_locate "$1") target=$(_move_locate "$2") || true
  _move_psql "$2" "$target" <<<"ALTER SUBSCRIPTION moving CONNECTION $(_move_feed "$1" "$source")" || return
  mark=$(_move_psql "$1" "$source" -c 'INSERT INTO moving.marks DEFAULT VALUES RETURNING id') || return
  while true; do
    has_arrived=$(_move_psql "$2" "$target" <<SQL
SELECT count(pg_terminate_backend(pid)) FROM pg_stat_subscription JOIN pg_stat_activity USING (pid)
  WHERE subname = 'moving' AND datname = current_database() AND wait_event ILIKE 'LibPQWalReceiverConnect'
    AND backend_start < now() - interval '10 s' \gset
SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel, moving.marks WHERE id = '$mark';
SQL
    ) || target=$(_move_locate "$2") || true
    [ "$has_arrived" != t ] || return 0
    sleep 1
    if moved=$(_move_locate "$1") && [ "$moved" != "$source" ]; then
      _move_sql "$2" <<<"ALTER SUBSCRIPTION moving CONNECTION $(_move_feed "$1" "$moved")" && source=$moved
    fi
  done
}

# show_slots SIDE
show_slots() {
  _move_sql "${1:-}" -c "SELECT format('%s: %s, retains %s', slot_name,
      CASE WHEN wal_status = 'lost' THEN 'lost' WHEN active THEN 'active' ELSE 'inactive' END,
      pg_size_pretty(coalesce(pg_current_wal_lsn() - restart_lsn, 0)))
    FROM pg_replication_slots WHERE database = current_database() ORDER BY slot_name"
}

# refresh SIDE: collects statistics, and fills the materialized views in the order of their creation.
# These statements run the application's functions as their tables' owners, and those may need the database's search path.
refresh() {
  local statements
  statements=$(_move_sql "${1:-}" <<'SQL'
SELECT format('ANALYZE %s;', name) FROM moving.relations WHERE kind IN ('r', 'p');
SELECT format('REFRESH MATERIALIZED VIEW %1$s; ANALYZE %1$s;', name) FROM moving.relations WHERE kind = 'm' ORDER BY oid;
SQL
  ) && sql "$1" <<<"$statements"
}

# stop_writes SIDE ROLE...
stop_writes() {
  local server role own_role sessions prepared
  _move_sides "${1:-}" || return
  (($# > 1)) || _move_fail "no role was given" "Name every role that can write." || return
  server=("$1" "$(_move_locate "$1")") || true
  own_role=$(_move_psql "${server[@]}" -c 'SELECT session_user') || return
  for role in "${@:2}"; do
    [ "$role" != "$own_role" ] ||
      _move_fail "role \"$role\" performs the move, and must not be shut out" "Use a second administrator for the move." || return
    _move_psql "${server[@]}" -v role="$role" <<<'ALTER ROLE :"role" NOLOGIN' || return
    while true; do
      sessions=$(_move_psql "${server[@]}" -v role="$role" \
        <<<"SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE usename = :'role'") || return
      [ "$sessions" != 0 ] || break
      sleep 0.2
    done
  done
  prepared=$(_move_psql "${server[@]}" \
    -c "SELECT string_agg(quote_literal(gid), ', ') FROM pg_prepared_xacts WHERE database = current_database()") || return
  [ -z "$prepared" ] ||
    _move_fail "the $1 side has prepared transactions: $prepared" "Commit them or roll them back before you continue."
}

# finish_copy FROM TO: waits for the last rows, and replaces the sequences' values and the large objects of TO.
finish_copy() (
  set -o pipefail
  # This fails in the wrong direction, before anything is replaced.
  catch_up "$@" || return
  _move_sql "$1" <<'SQL' | _move_sql "$2" >/dev/null || return
SELECT format($$SELECT format('SELECT setval(%%L, %%s, %%L);', %L, last_value, is_called) FROM %s$$, name, name)
  FROM moving.relations WHERE kind = 'S' \gexec
SQL
  # Each object gets its own transaction, because it takes a lock. Servers before PostgreSQL 17 lack transaction_timeout.
  _move_sql "$2" >/dev/null <<<"SELECT format('SELECT lo_unlink(%s)', oid) FROM pg_largeobject_metadata \gexec" &&
    _move_dump "$1" --data-only --blobs --exclude-schema '*' | sed '/^SET transaction_timeout/d' | _move_sql "$2" >/dev/null
)

# _move_checksums SIDE: reads everything in one snapshot. Sequences come first, because a snapshot does not cover them.
_move_checksums() {
  _move_sql "$1" -v side="$1" <<'SQL'
SELECT count(set_config(name, '0', false)) FROM pg_settings WHERE name = 'transaction_timeout' \gset
SET TimeZone = UTC; SET DateStyle = ISO; SET IntervalStyle = postgres; SET extra_float_digits = 3; SET bytea_output = hex;
SET lc_monetary = 'C'; SET row_security = off;
BEGIN ISOLATION LEVEL REPEATABLE READ;
SELECT format('SELECT %L, last_value, is_called FROM %s', name, name)
  FROM moving.relations WHERE kind = 'S' ORDER BY name COLLATE "C" \gexec
\warn The snapshot of :side has been taken.
-- Columns are ordered by name, because a dump can change their positions in a table that inherits.
SELECT format('SELECT %L, count(*), sum(hashtextextended(ROW(%s)::text, 0)) FROM ONLY %s t', name,
    (SELECT string_agg(format('t.%I', attname), ', ' ORDER BY attname) FROM pg_attribute
      WHERE attrelid = r.oid AND attnum > 0 AND NOT attisdropped), name)
  FROM moving.relations r WHERE kind = 'r' ORDER BY name COLLATE "C" \gexec
-- A large object can exceed the size of a value, so it is read in pieces.
WITH RECURSIVE pieces (oid, next, is_last, hash) AS (
  SELECT oid, 0::bigint, false, 0::bigint FROM pg_largeobject_metadata
  UNION ALL
  SELECT oid, next + 1048576, length(piece) < 1048576, hashtextextended(ROW(oid, next, sha256(piece))::text, 0)
    FROM pieces, lo_get(oid, next, 1048576) piece WHERE NOT is_last)
SELECT 'large objects', count(*) FILTER (WHERE is_last), sum(hash) FROM pieces;
SQL
}

compare() (
  set -o pipefail
  sums=$(mktemp -d) || return
  trap 'rm -r "$sums"' EXIT
  # The pipe carries nothing. It runs both sides at once, and lets Ctrl-C reach both.
  { _move_checksums old >"$sums/old"; } | { _move_checksums new >"$sums/new"; } &&
    diff "$sums/old" "$sums/new" && echo 'The two sides are equal.'
)

# reverse FROM TO: the first subscription is dropped before the second is created, so no change can return to its origin.
reverse() {
  _move_sides "${1:-}" "${2:-}" && _move_sql "$2" -c 'DROP SUBSCRIPTION IF EXISTS moving' &&
    _move_subscribe "$2" "$1" 'copy_data = false' && catch_up "$2" "$1"
}

# Removes what the move has added to each side, even if a slot or the other side is gone. Prints the slots that are left.
clean_up() {
  local side status=0
  for side in old new; do
    _move_sql $side <<SQL || status=1
SELECT EXISTS ($_move_subscription) AS is_subscriber \gset
\if :is_subscriber
ALTER SUBSCRIPTION moving DISABLE;
ALTER SUBSCRIPTION moving SET (slot_name = NONE);
DROP SUBSCRIPTION moving;
\endif
SQL
  done
  for side in old new; do
    _move_sql $side <<'SQL' && show_slots $side | sed "s/^/The $side side still has the slot /" || status=1
DO $$ BEGIN
  LOOP
    PERFORM pg_terminate_backend(active_pid) FROM pg_replication_slots
      WHERE slot_name = 'moving' AND database = current_database() AND active;
    EXIT WHEN NOT FOUND;
    PERFORM pg_sleep(0.1);
  END LOOP;
  PERFORM pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = 'moving' AND database = current_database();
END $$;
DROP PUBLICATION IF EXISTS moving;
DROP VIEW IF EXISTS moving.relations;
DROP TABLE IF EXISTS moving.marks;
DROP SCHEMA IF EXISTS moving;
SQL
  done
  _move_sql new <<<"SELECT format('REVOKE CONNECT ON DATABASE %I FROM way_back', current_database()) WHERE to_regrole('way_back') IS NOT NULL \gexec" ||
    status=1
  _move_sql old <<'SQL' || status=1
SELECT format('ALTER ROLE SESSION_USER RESET %I', name) FROM pg_settings
  WHERE name IN ('statement_timeout', 'transaction_timeout', 'idle_in_transaction_session_timeout', 'row_security') \gexec
SQL
  return $status
}

_move_check_settings() {
  local setting
  for setting in {hosts,login,password}'['{old,new}']' 'password[way_back]'; do
    [[ $(declare -p "${setting%[*}" 2>/dev/null) == 'declare -A'* && -n ${!setting:-} ]] ||
      _move_fail "$setting is not set" "Source your move.sh, as step 2 describes, instead of this file." || return
  done
}

_move_check_settings
