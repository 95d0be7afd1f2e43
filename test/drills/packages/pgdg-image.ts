// A Debian machine that dnf takes for a Red Hat system with the PGDG repository. Its PostgreSQL is Debian's build, repackaged in
// PGDG's layout. Debian's own packages of PostgreSQL, and so pg_lsclusters and the wrappers in /usr/bin, are not installed.
import { derive, type Release } from "./images.js";
import type { Image } from "./machine.js";

const spec = (name: string, version: string, rest: string) => `%global __os_install_post %{nil}
%global _build_id_links none
Name: ${name}
Version: ${version}
Release: 1
Summary: Stand-in
License: PostgreSQL
AutoReqProv: no
${rest}`;

/** What every installation has. The list is explicit, so that a new dependency of our packages fails the drill. */
const systemSpec = spec(
  "system",
  "9",
  `Provides: glibc = %{glibc}, libgcc, libstdc++, libatomic, openssl, util-linux, shadow-utils, /bin/sh, /usr/bin/env
%include /srv/libraries
%description
%install
mkdir -p %{buildroot}/usr/sbin
ln -s ../bin/update-alternatives %{buildroot}/usr/sbin
%files
/usr/sbin/update-alternatives`,
);

/** Debian's programs look for their libraries and data in Debian's directories, which are therefore links. */
const serverSpec = (major: number) =>
  spec(
    `postgresql${major}-server`,
    String(major),
    `Provides: libpq.so.5()(64bit)
%description
%install
cd %{buildroot}
cp -a /srv/server/. .
mkdir -p usr/lib/postgresql/${major} usr/share/postgresql usr/lib/tmpfiles.d usr/bin var/lib/pgsql
ln -s /usr/pgsql-${major}/lib usr/lib/postgresql/${major}/lib
ln -s /usr/pgsql-${major}/share usr/share/postgresql/${major}
ln -s /usr/pgsql-${major}/bin/psql usr/bin
echo 'd /run/postgresql 0755 postgres postgres' >usr/lib/tmpfiles.d/postgresql-${major}.conf
%pre
getent passwd postgres || useradd --system --user-group --home-dir /var/lib/pgsql --shell /bin/bash postgres
%post
systemd-tmpfiles --create postgresql-${major}.conf
%files
/usr/pgsql-${major}
/usr/*/postgresql
/usr/lib/tmpfiles.d/*
/usr/bin/psql
%attr(700,postgres,postgres) /var/lib/pgsql`,
  );

const emptySpec = (name: string, version: string) => spec(name, version, "%description\n%files");

export function pgdgImage(release: Release): Promise<Image> {
  const { major } = release;
  const specs = [systemSpec, serverSpec(major), emptySpec("haproxy", "2.8"), emptySpec("pgbouncer", "1.26.2")];
  return derive(release, "pgdg", (machine) =>
    machine.run(`apt-get update
      apt-get install -y --no-install-recommends systemd dbus dnf firewalld rpm createrepo-c curl openssl libatomic1 postgresql-${major}
      prefix=/srv/server/usr/pgsql-${major}; mkdir -p $prefix
      cp -a /usr/lib/postgresql/${major}/{bin,lib} $prefix; cp -aL /usr/share/postgresql/${major} $prefix/share
      apt-get purge -y 'postgresql*'; rm -rf /{var/lib,usr/lib,usr/share,etc,run}/postgresql; userdel postgres

      ls /usr/lib/*/{ld-linux*,lib{c,m,dl,rt,pthread,gcc_s,stdc++}.so.?} | /usr/lib/rpm/elfdeps --provides | sed 's/^/Provides: /' >/srv/libraries
      echo 'Provides: rtld(GNU_HASH)' >>/srv/libraries
      glibc=$(getconf GNU_LIBC_VERSION)
      ${specs.map((text, index) => `cat >/srv/${index}.spec <<'END'\n${text}\nEND`).join("\n")}
      rpmbuild --quiet -bb --define '_rpmdir /srv/pgdg' --define '_binary_payload w0.gzdio' --define "glibc \${glibc#* }" /srv/*.spec
      createrepo_c --quiet /srv/pgdg
      mkdir -p /etc/yum.repos.d /etc/dnf/vars; echo 9 >/etc/dnf/vars/releasever
      printf '%s\\n' [pgdg] name=pgdg baseurl=file:/srv/pgdg gpgcheck=0 >/etc/yum.repos.d/pgdg.repo
      dnf --assumeyes install system`),
  );
}
