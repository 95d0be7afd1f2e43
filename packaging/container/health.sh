#!/bin/bash
# The container's health check: succeeds on the primary, a streaming or delayed standby, a running witness and a listening proxy.
# It starts no Node.js, because it runs often.
pooler=(/var/run/postgresql/pooler/.s.PGSQL.*[0-9])
# Beside an application, the HTTP port may be the application's.
[ ! -d /var/run/postgresql/pooler ] || exec test -S "${pooler[0]}"
route=readiness
[ ! -d "${PGDATA%/}.witness" ] || route=liveness
port=${PG_REPLICA_HTTP_PORT:-8008}
[ "$port $route" != "0 liveness" ] || exec test -S "${PGDATA%/}.witness/.s.pg_replica.${PG_REPLICA_RAFT_PORT:-7400}"
[ "$port" != 0 ] || PGAPPNAME='pg_replica health' exec pg_isready -q -h 127.0.0.1 -U "${POSTGRES_USER:-postgres}" -d postgres
request="GET /$route"$' HTTP/1.0\r\nHost: localhost\r\n\r\n'
exec 3<>"/dev/tcp/127.0.0.1/$port" || exit 1
printf %s "$request" >&3
# A port that does not answer in HTTP may use TLS.
read -r status <&3 || status=$(printf %s "$request" | openssl s_client -quiet -connect "127.0.0.1:$port" 2>/dev/null | head -n 1)
echo "$status"
[[ $status == HTTP/*" 200 "* ]]
