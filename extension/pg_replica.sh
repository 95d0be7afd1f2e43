#!/bin/sh
# The pg_replica command. It runs the same program as the server's agent.
# PG_REPLICA_NODE_PATH does for this command what pg_replica.node_path does for the agent.
export PG_REPLICA_BINDIR="@BINDIR@"
node=${PG_REPLICA_NODE_PATH:-node}
# The variable may name the standalone executable, or this script.
[ "${node##*/}" != pg_replica ] || node=node
if [ "$node" = node ] && [ -x "$PG_REPLICA_BINDIR/pg_replica_node" ]; then
  node=$PG_REPLICA_BINDIR/pg_replica_node
fi
# pg_replica_libpq is installed beside this script.
export PATH="$PATH:$PG_REPLICA_BINDIR"
# For --jitless, see run_agent() in supervisor/agent_process.c.
# These commands run for as long as the server. Node.js only checks their options, and exits.
case " $* " in
  " supervise "* | *" --supervise "*)
    loop=$PG_REPLICA_BINDIR/pg_replica_supervise
    [ ! -x "$loop" ] || exec "$loop" "$node" --jitless "@AGENT_DIR@/launcher.cjs" "$@" ;;
esac
exec "$node" --jitless "@AGENT_DIR@/launcher.cjs" "$@"
