# The apt repository, in apt/.
# shellcheck shell=bash disable=SC2154

# The versions of Node.js in the packages that this run has added.
added_nodes=()

# The packages of 0.7.0 name their suite only in their revision.
declare -A suite_of_suffix=([deb12]=bookworm [deb13]=trixie)

own_suite() { distribution | cut -d' ' -f1; }

published_suites() { if [ -d "$staged/apt/pool" ]; then ls "$staged/apt/pool"; fi; }

# Prints what a suite's revisions end in, such as "deb 12" or "ubuntu 24.04", or nothing for a release without a number.
release_of() { find "$staged/apt/pool/$1" -name '*.deb' | sed -nE 's/.*-[0-9]+\.([a-z]+)([0-9.]+)_[^_]+$/\1 \2/p' | sort -V | tail -n 1; }

# debian_suites FOLDER: prints its suites that are releases of Debian, oldest first.
debian_suites() { find "$1" -path "*/apt/pool/*.deb" | sed -nE 's|.*/([^/]+)/[^/]+\.deb([0-9]+)_[^_/]+$|\2 \1|p' | sort -nu | cut -d' ' -f2; }

# Prints a suite, and those of the earlier releases of its distribution.
suite_and_earlier() {
  local name number suite other_name other_number
  read -r name number <<<"$(release_of "$1")"
  for suite in $(published_suites); do
    read -r other_name other_number <<<"$(release_of "$suite")"
    if [ -n "$name" ] && [ "$other_name" = "$name" ] && dpkg --compare-versions "$other_number" lt "$number"; then echo "$suite"; fi
  done
  echo "$1"
}

# check_is_newer SUITE NAME VERSION ARCHITECTURE
check_is_newer() {
  local file published
  for file in "$staged/apt/pool/$1/$2"_*_"$4".deb; do
    [ -e "$file" ] || continue
    published=$(cut -d_ -f2 <<<"${file##*/}")
    dpkg --compare-versions "$3" gt "$published" || die "$2 $3 is not newer than $published, which \"$output\" already has" \
      "Raise the version, or the revision with --release. To write only the indexes again, use --no-build."
  done
}

# Sets deb_suite and deb_name, which say where the package belongs, and deb_node.
check_deb() {
  local fields name version architecture
  # shellcheck disable=SC2016
  fields=$(dpkg-deb --show --showformat '${Package}|${Version}|${Architecture}|${Nodejs-Version}|${Built-For-Suite}' "$1") ||
    die "could not read the package \"$1\""
  IFS='|' read -r name version architecture deb_node deb_suite <<<"$fields"
  deb_suite=${deb_suite:-${suite_of_suffix[${version##*.}]:-}} deb_name=${name}_${version}_$architecture.deb
  [[ $deb_suite =~ ^[a-z][a-z0-9.-]*$ ]] && [ -n "$deb_node" ] || die "\"$1\" was not built for a repository" \
    "Build it with this release's scripts/package.sh --cluster."
  check_is_newer "$deb_suite" "$name" "$version" "$architecture"
}

add_deb() {
  check_deb "$1"
  install -D -m 644 "$1" "$staged/apt/pool/$deb_suite/$deb_name"
  added_nodes+=("$deb_node")
}

# Machines that use these packages would miss the release without any error.
report_outdated() {
  local file name
  for file in "$output"/apt/pool/*/*.deb; do
    name=${file##*/}
    compgen -G "${file%/*}/${name%%_*}_$version-*_${name##*_}" >/dev/null || echo "${name%%_*} for $(basename "${file%/*}")"
  done | sort -u | while read -r name; do
    warn "the folder has no version $version of $name" "Build it with scripts/package.sh --cluster, and add it with --no-build."
  done
}

ftparchive() { apt-ftparchive --option=APT::FTPArchive::{MD5,SHA1,SHA512}=false "$@"; }

# A suite also lists the packages of the older ones. A machine keeps its version of PostgreSQL when its system is upgraded,
# and would otherwise get no more updates of pg_replica for that version.
index_debs() (
  local suite architecture architectures pools pool directory
  cd "$staged/apt"
  for suite in $(published_suites); do
    mapfile -t pools < <(suite_and_earlier "$suite" | sed 's|^|pool/|')
    architectures=$(find "${pools[@]}" -name '*.deb' | sed -E 's/.*_(.*)\.deb$/\1/' | sort -u | xargs)
    for architecture in $architectures; do
      directory=dists/$suite/main/binary-$architecture
      mkdir -p "$directory"
      for pool in "${pools[@]}"; do ftparchive --arch "$architecture" packages "$pool"; done >"$directory/Packages"
      gzip -9nkf "$directory/Packages"
    done
    sign_suite "$suite" "$architectures"
    sources_file "$suite" >"$suite.sources"
  done
)

# sign_suite SUITE ARCHITECTURES. There is no Valid-Until, because the folder changes only with a release.
sign_suite() {
  local field fields=()
  for field in Origin=pg_replica Label=pg_replica "Suite=$1" "Codename=$1" Components=main "Architectures=$2"; do
    fields+=(-o "APT::FTPArchive::Release::$field")
  done
  rm -f "dists/$1"/{Release,Release.gpg,InRelease}
  ftparchive -o APT::FTPArchive::DoByHash=true "${fields[@]}" release "dists/$1" >"$work/Release"
  sign --clearsign <"$work/Release" >"dists/$1/InRelease"
  sign --detach-sign <"$work/Release" >"dists/$1/Release.gpg"
  cp "$work/Release" "dists/$1"
}

# The file includes the key, which apt then trusts for this repository only.
sources_file() {
  printf '%s\n' "Types: deb" "URIs: $base_url/apt" "Suites: $1" "Components: main" "Signed-By:"
  sed 's/^$/./; s/^/ /' "$work/public.asc"
}
