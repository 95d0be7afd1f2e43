# Tells whether a Node.js may lack security fixes. It needs private-apt.sh.
#
# Debian's package lists do not say which versions are security releases, so every newer version counts as one. Only
# testing and unstable are read, because a stable release gets its fixes without a new version number.
# shellcheck shell=bash disable=SC2154

debian_nodes=""

read_debian_nodes() {
  say "looking up Debian's versions of Node.js"
  if (fetch_lists testing sid 2>/dev/null); then
    debian_nodes=$(private_apt cache madison nodejs | sed -nE 's/^[^|]*\| *([0-9]+:)?([0-9]+\.[0-9]+\.[0-9]+).*/\2/p' | sort -uV)
  fi
}

pinned_node() { sed -nE '1s/.* node-v([0-9.]+)-.*/\1/p' packaging/node.sha256; }

# check_node warn|die VERSION
check_node() {
  local report=$1 major=${2%%.*} wanted
  shift
  [ -n "$debian_nodes" ] || read_debian_nodes
  if [ -z "$debian_nodes" ]; then
    "$report" "could not find out whether Node.js $1 lacks security fixes" \
      "The check needs apt to reach a Debian mirror that has testing and unstable. Compare the version with https://nodejs.org/."
    return
  fi
  # Once Debian has left this major version, its oldest later version is the only one that is known to have the fixes.
  wanted=$(sed -n "/^$major\\./p" <<<"$debian_nodes" | tail -n 1)
  wanted=${wanted:-$(awk -F. -v major="$major" '$1 > major { print; exit }' <<<"$debian_nodes")}
  if [ -z "$wanted" ]; then
    # This is never an error, because no newer Node.js would end it.
    warn "could not find out whether Node.js $1 lacks security fixes, because Debian has only earlier major versions" \
      "Compare the version with https://nodejs.org/."
    return
  fi
  if dpkg --compare-versions "$1" ge "$wanted"; then return; fi
  "$report" "Node.js $1 is older than Debian's $wanted, and may lack security fixes" \
    "Copy the linux-x64.tar.gz and linux-arm64.tar.gz lines of the signed https://nodejs.org/dist/v$wanted/SHASUMS256.txt.asc to packaging/node.sha256, or build with a newer --runtime."
}
