#!/usr/bin/env bash
# Runs the tests in test/drills, which are too long for scripts/test.sh.
#   scripts/drills.sh            all of them
#   scripts/drills.sh NAME...    files or folders of test/drills, without the extension
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

files=()
for name in "${@:-.}"; do
  path=test/drills/$name
  [ -d "$path" ] || path=$path.test.ts
  [ -e "$path" ] || die "there is no drill \"$name\"; see the files in test/drills"
  mapfile -t -O ${#files[@]} files < <(find "$path" -name '*.test.ts' | sed 's|^|build/|; s|\.ts$|.js|' | sort)
done

need_test_programs
prepare_everything
exec node --test --enable-source-maps --test-concurrency="$(nproc)" "${files[@]}"
