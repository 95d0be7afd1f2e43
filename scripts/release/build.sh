# Runs scripts/package.sh on this machine, or in a temporary, minimal installation of a Debian release, because the programs are
# compiled against that release's C library and server headers. For an ordinary user, mmdebstrap uses a user namespace.
# shellcheck shell=bash disable=SC2154

plan_build() {
  if "$building_all"; then need_site_programs; fi
  if [ ${#suites[@]} != 0 ]; then plan_temporary_debian; fi
  plan_node
  if [ -z "$runtime" ]; then
    plan_program curl curl
    plan_debian_packages ca-certificates
  fi
}

plan_temporary_debian() {
  plan_program mmdebstrap mmdebstrap
  if [ "$(id -u)" != 0 ]; then
    plan_program newuidmap uidmap
    grep -qsE "^($(id -un)|$(id -u)):" /etc/subuid || die "user $(id -un) has no subordinate IDs, which the build needs" \
      "Run as root, with a range that /etc/subuid does not have yet: usermod --add-subuids 200000-265535 --add-subgids 200000-265535 $(id -un)"
  fi
}

# Sets node_version, without downloading anything.
find_node_version() {
  if [ -z "$runtime" ]; then
    node_version=$(pinned_node)
    return
  fi
  node_version=$("$runtime/bin/node" -p process.versions.node 2>/dev/null) && [ -d "$runtime/lib/node_modules/npm" ] ||
    die "\"$runtime\" is not an installation of Node.js with npm" "Give --runtime the directory that contains bin/node and bin/npm."
}

# Writes $work/source.tar, with all that a build needs besides Debian's packages.
pack_source() {
  [ -n "$runtime" ] || runtime=$(scripts/fetch-node.sh)
  node scripts/bundle/copy-runtime.mjs "$runtime" "$work/runtime"
  [ -f "$work/runtime/licences/nodejs/LICENSE" ] || die "the Node.js in \"$runtime\" has no LICENSE file that this user can read" \
    "Omit --runtime, or use a build from nodejs.org or conda-forge."
  (cd "$runtime" && cp -a --parents bin/npm lib/node_modules/npm "$work/runtime")
  tar -cf "$work/source.tar" --owner=0 --group=0 ./*.md LICENSE Makefile package.json package-lock.json tsconfig.json \
    docs extension packaging scripts src node_modules/. -C "$work" runtime
  rm -r "$work/runtime"
}

# Prints the arguments of build-packages.sh, none of which needs quoting.
build_arguments() {
  local format=deb
  if "$building_all"; then format=both; fi
  echo "${majors[*]/#/--pg=} --format=$format --release=$release ${package_options[*]}"
}

# build_here DIRECTORY
build_here() {
  # shellcheck disable=SC2046
  scripts/release/build-packages.sh $(build_arguments) ${runtime:+--runtime "$runtime"} --output "$1" >/dev/null
}

# build_in_debian SUITE DIRECTORY
build_in_debian() {
  local mirror apt_options command
  say "building for Debian $1"
  mkdir -p "$2"
  command="/root/scripts/release/build-packages.sh $(build_arguments) --runtime /root/runtime --output /out"
  mapfile -t apt_options < <(apt-config dump | sed -nE 's/^Acquire::(Check-|Retries|http)/--aptopt=&/p')
  # A mirror that is named in a file of this machine cannot be found from inside. mmdebstrap then uses Debian's own.
  mirror=$(debian_mirror | sed -n '/^http/p')
  # shellcheck disable=SC2016
  mmdebstrap --variant=apt --format=null --include=ca-certificates,libatomic1 \
    "${apt_options[@]}" --dpkgopt=force-unsafe-io \
    --customize-hook="tar-in ${work@Q}/source.tar /root" \
    --customize-hook='chroot "$1" env -i PATH=/root/runtime/bin:/usr/sbin:/usr/bin HOME=/root LANG=C.UTF-8 \
      http_proxy="${http_proxy:-}" https_proxy="${https_proxy:-}" PGDG_MIRROR="${PGDG_MIRROR:-}" '"$command" \
    --customize-hook="sync-out /out ${2@Q}" \
    "$1" /dev/null ${mirror:+"$mirror"} </dev/null >&2 ||
    die "could not build the packages for Debian $1" "The messages above give the cause. \"$output\" is unchanged."
}
