# scripts/package.sh --proxy fills in this template and stages the files. pg_replica.spec explains these definitions.
%global debug_package %{nil}
%global __os_install_post %{nil}
%global _build_id_links none
%global __requires_exclude_from ^(@PKGLIBDIR@/pg_replica_runtime|@AGENT_DIR@|/usr/share/doc)/
%global __provides_exclude_from ^/

Name: @NAME@
Version: @VERSION@
Release: @RELEASE@%{?dist}
Summary: Proxy from an application's host to a pg_replica cluster
License: PostgreSQL AND MIT AND ISC AND Apache-2.0
Provides: bundled(nodejs) = @NODE_VERSION@
Requires: haproxy >= 2.6, pgbouncer >= 1.26.2, glibc >= @GLIBC@, libgcc, libstdc++, openssl@MORE_DEPENDS@
Requires(pre): shadow-utils
Requires(post): /usr/sbin/update-alternatives
Requires(preun): /usr/sbin/update-alternatives

%description
"pg_replica proxy setup" gives the applications on this machine a local
address that follows the cluster's primary, with any version of PostgreSQL.
This package includes a private copy of Node.js @NODE_VERSION@.

%install
mkdir -p "%{buildroot}"
cp -al "%{staged}/." "%{buildroot}"

%pre
# The proxies run as postgres. A server that is installed later keeps the account, so it gets the usual home and shell.
getent group postgres >/dev/null || groupadd --system postgres
getent passwd postgres >/dev/null || useradd --system --gid postgres --home-dir /var/lib/pgsql --shell /bin/bash postgres

%post
@PKGLIBDIR@/pg_replica_register add

%preun
if [ "$1" = 0 ]; then @PKGLIBDIR@/pg_replica_register remove; fi

%files
%defattr(-,root,root,-)
/usr/lib/pg_replica-proxy
%config(noreplace) /etc/needrestart/conf.d/@NAME@.conf
%doc /usr/share/doc/@NAME@
