# Reads other Debian releases from the mirror that apt is configured with. The package lists are kept in the directory $work.
# $apt_architecture chooses another architecture than this machine's.
# shellcheck shell=bash disable=SC2154

# private_apt get|cache ARGUMENT...
private_apt() {
  LC_ALL=C "apt-$1" -o Dir::Etc::SourceList="$work/sources.list" -o Dir::Etc::SourceParts=- -o Dir::State::Lists="$work/lists" \
    -o Dir::State::Status=/dev/null -o Dir::Cache="$work/cache" -o Dir::Cache::pkgcache=pkgcache.bin \
    ${apt_architecture:+-o APT::Architecture="$apt_architecture" -o APT::Architectures="$apt_architecture"} \
    -o Acquire::Languages=none -o Acquire::Retries=2 -o APT::Sandbox::User="$(id -un)" "${@:2}"
}

# shellcheck disable=SC2016
debian_mirror() { apt-get indextargets --format '$(REPO_URI)' 'Created-By: Packages' 'Label: Debian' | sed -n 1p; }

# fetch_lists SUITE...
fetch_lists() {
  local mirror name
  update_apt
  mirror=$(debian_mirror)
  [ -n "$mirror" ] || die "apt has no Debian mirror" "Run this on Debian, after apt-get update."
  mkdir -p "$work/lists/partial" "$work/cache"
  for name; do echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $name main"; done >"$work/sources.list"
  private_apt get -qq update --error-on=any >&2 ||
    die "could not read the package list of Debian $*" "Check the mirror, and upgrade debian-archive-keyring."
}
