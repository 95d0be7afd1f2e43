#!/usr/bin/env bash
# Builds a single executable that contains the agent, the command and Node.js:
#   scripts/bundle/standalone.sh [FILE]          (default: dist/pg_replica)
# NODE names the Node.js to copy (default: the one in PATH), as nodejs.org and NodeSource build it.
set -euo pipefail
target=$(realpath -m "${1:-$(dirname "${BASH_SOURCE[0]}")/../../dist/pg_replica}")
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
node=$(command -v "${NODE:-node}")
mkdir -p "$(dirname "$target")"
work=$(mktemp -d "$target.XXXXXX")
trap 'rm -rf "$work"' EXIT

"$node" scripts/bundle.mjs --standalone "$work/main.cjs"
cd "$work"
# For --jitless, see run_agent() in extension/supervisor/agent_process.c.
echo '{"main": "main.cjs", "output": "pg_replica", "execArgv": ["--jitless"], "disableExperimentalSEAWarning": true}' >sea.json
if ! output=$("$node" --build-sea sea.json 2>&1); then
  printf '%s\n' "$output" "error: $node cannot embed a program: set NODE to a build from nodejs.org" >&2
  exit 1
fi
chmod 755 pg_replica
./pg_replica --version >/dev/null
mv -f pg_replica "$target"
