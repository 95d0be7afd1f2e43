#!/bin/bash
# An application without retries or timeouts. It uses all three addresses as soon as it starts, while it runs, and as it stops.
# Each request adds a line to /requests/HOST: the phase, the port, and whether a standby answered, or the error.
export PGUSER=app PGPASSWORD=app PGDATABASE=postgres PGSSLMODE=require

request() {
  local answer
  answer=$(psql -wXAtq -h 127.0.0.1 -p "$2" -c 'SELECT pg_is_in_recovery()' 2>&1)
  echo "$1 $2 ${answer//$'\n'/ }" >>"/requests/$HOSTNAME"
}

requests() {
  for port in 5000 5001 6432; do request "$1" $port & done
  wait
}

trap 'stopping=yes' TERM
requests boot
until [ -n "${stopping:-}" ]; do
  requests run
  sleep 1
done
# Wait until systemd has stopped every unit that it does not keep for this one.
while systemctl list-jobs --no-legend | grep -v ' app\.service ' | grep -q ' running'; do sleep 0.1; done
requests shutdown
