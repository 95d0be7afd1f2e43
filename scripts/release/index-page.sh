# The folder's first page, with the commands that install from the base URL. The manual cannot know that address.
# shellcheck shell=bash disable=SC2154

debian_section() {
  local name
  cat <<END
<h2>$(release_of "$1" | sed 's/^deb /debian /; s/./\u&/; s/$/: /')$1</h2>
<p>Add the repository on every machine. The file includes the signing key.</p>
<pre>curl -fsSL -o /etc/apt/sources.list.d/pg_replica.sources $base_url/apt/$1.sources
apt-get update</pre>
END
  for name in $(find "$staged/apt/pool/$1" -name '*.deb' -printf '%f\n' | cut -d_ -f1 | sort -ru); do
    case $name in
      pg-replica-proxy) echo "<p>On an application's host:</p><pre>apt-get install $name</pre>" ;;
      *) echo "<p>On a database machine, for PostgreSQL ${name//[^0-9]/}:</p><pre>apt-get install $name pgbackrest</pre>" ;;
    esac
  done
}

ansible_section() {
  cat <<END
<h2>Ansible</h2>
<p>To let Ansible install the packages and build a cluster, unpack the role and its example on the control machine. This does not need root.</p>
<pre>curl -fsSL $base_url/pg_replica-ansible.tar.gz | tar -xz</pre>
END
}

rpm_section() {
  cat <<END
<h2>RPM systems</h2>
<p>These packages need PostgreSQL from the PGDG repository. They were built on Debian, and have never run on a Red Hat system.</p>
<pre>curl -fsSL -o /etc/yum.repos.d/pg_replica.repo $base_url/rpm/pg_replica.repo
dnf list --available 'pg_replica*'</pre>
END
}

chart_section() {
  cat <<END
<h2>Kubernetes</h2>
<p>The chart needs a container image, which you build yourself.</p>
<pre>helm repo add pg-replica $base_url/charts</pre>
END
}

index_page() {
  local suite
  cat <<END
<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>Install pg_replica</title>
<style>
body { font: 1rem/1.5 system-ui, sans-serif; max-width: 60rem; margin: 2rem auto; padding: 0 1rem; overflow-wrap: anywhere }
pre { background: #8882; padding: 0.75rem; white-space: pre-wrap }
</style>
<h1>Install pg_replica</h1>
<p>pg_replica is a PostgreSQL extension for automatic failover. Run these commands as root.</p>
END
  if [ -d "$staged/docs" ] || [ -d "$output/docs" ]; then
    echo "<p>The <a href=\"docs/tutorial.html\">tutorial</a> builds a cluster. Where the <a href=\"docs/\">manual</a> says BASE_URL, use <code>$base_url</code>.</p>"
  fi
  for suite in $(published_suites); do debian_section "$suite"; done
  ansible_section
  if [ -d "$staged/rpm" ]; then rpm_section; fi
  if [ -d "$staged/charts" ]; then chart_section; fi
  cat <<END
<h2>Files</h2>
<p>The <a href="pg_replica.asc">signing key</a> has the fingerprint <code>$fingerprint</code>.
It has <a href="SHA256SUMS.asc">signed</a> the <a href="SHA256SUMS">checksums</a> of these files:</p>
<ul>
$(published_files "$staged" | sed 's|.*|<li><a href="&">&</a></li>|')
</ul>
</html>
END
}
