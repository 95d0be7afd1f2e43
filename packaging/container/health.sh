#!/bin/bash
# The container's health check: succeeds on the primary and on a streaming or delayed standby. It starts no Node.js, because it runs often.
port=${PG_REPLICA_HTTP_PORT:-8008}
[ "$port" != 0 ] || PGAPPNAME='pg_replica health' exec pg_isready -q -h 127.0.0.1 -U "${POSTGRES_USER:-postgres}" -d postgres
request=$'GET /readiness HTTP/1.0\r\nHost: localhost\r\n\r\n'
exec 3<>"/dev/tcp/127.0.0.1/$port" || exit 1
printf %s "$request" >&3
# A port that does not answer in HTTP may use TLS.
read -r status <&3 || status=$(printf %s "$request" | openssl s_client -quiet -connect "127.0.0.1:$port" 2>/dev/null | head -n 1)
echo "$status"
[[ $status == HTTP/*" 200 "* ]]
