#!/bin/sh
# The command pg_replica: runs the program that the server's agent is made of. Installed by make install.
# PG_REPLICA_NODE_PATH is for this command what pg_replica.node_path is for the agent.
node=${PG_REPLICA_NODE_PATH:-node}
# That may be the self-contained program, or this one.
[ "${node##*/}" != pg_replica ] || node=node
# An older one says something about the program's syntax, or of a module.
case $("$node" --version 2>/dev/null) in
  v[2-9][0-9].*) ;;
  *) echo "warning: \"$node\" is not Node.js 20 or newer: install that, or set PG_REPLICA_NODE_PATH to its path" >&2 ;;
esac
# pg_replica_libpq is installed beside this script.
export PATH="$PATH:@BINDIR@"
exec "$node" "@AGENT_DIR@/pg_replica.mjs" "$@"
