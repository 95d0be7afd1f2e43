#!/usr/bin/env bash
# Measures a restore and backups over SFTP, and archiving and replay of WAL over S3, with a long round trip, against pgBackRest alone.
#   bench/distant.sh [--only sftp|s3] [--segments N] [--backlog N] [--round-trip-ms N] [--keep]
# Exit code 0: all targets were met; 1: one was missed; 2: it could not be measured.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/../scripts/lib/common.sh"

# The last line of standard output is the result.
prepare_everything >&2
scripts/test-tools/sshd.sh >&2
scripts/rclone.sh >&2
scripts/debian-programs.sh pgbackrest >&2
exec env PG_CONFIG="$PG_CONFIG" node build/bench/distant/main.js "$@"
