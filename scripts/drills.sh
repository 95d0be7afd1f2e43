#!/usr/bin/env bash
# Runs the drills in test/drills, which CI leaves out: the packages, the advice of doctor, the image, real applications, and ARM64. Needs root.
#   scripts/drills.sh            all of them
#   scripts/drills.sh NAME...    files or folders of test/drills, without the extension
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/lib/common.sh"

files=()
for name in "${@:-.}"; do
  path=test/drills/$name
  [ -d "$path" ] || path=$path.test.ts
  [ -e "$path" ] || die "there is no drill \"$name\"; see the files in test/drills"
  mapfile -t -O ${#files[@]} files < <(find "$path" -name '*.test.ts' | sed 's|^|build/|; s|\.ts$|.js|' | sort)
done

[ "$(id -u)" = 0 ] || die "the drills must be run as root"
plan_program git git
plan_program curl curl
plan_program ip iproute2
plan_program debootstrap debootstrap
plan_program mkfs.ext4 e2fsprogs
plan_program eatmydata eatmydata
plan_program systemd-nspawn systemd-container
plan_debian_packages gpg gpg-agent gpgv apt-utils
prepare_build
[[ ${files[*]} != */image/* ]] || scripts/test-tools/container-tools.sh >/dev/null
[[ ${files[*]} != */arm64* ]] || scripts/test-tools/arm64.sh >/dev/null
if [[ ${files[*]} = */ansible* ]]; then
  scripts/test-tools/ansible.sh >/dev/null
  scripts/test-tools/ansible.sh --newest >/dev/null
fi
if [[ ${files[*]} = */applications/* ]]; then
  plan_program haproxy haproxy
  plan_program openssl openssl
  plan_program ps procps
  install_planned
  install_all
  scripts/test-tools/drivers.sh >/dev/null
  scripts/debian-programs.sh pgbouncer >/dev/null
  scripts/debian-programs.sh --unstable pgbouncer >/dev/null
fi
exec node --test --enable-source-maps --test-concurrency="$(nproc)" "${files[@]}"
