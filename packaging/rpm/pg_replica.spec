# scripts/package.sh fills in this template and stages the files, in the layout of the PGDG packages.

# Ship the binaries unchanged. Build ID links would conflict with other packages that contain the same Node.js.
%global debug_package %{nil}
%global __os_install_post %{nil}
%global _build_id_links none
# The private runtime must neither satisfy other packages' dependencies nor depend on a system Node.js.
%global __requires_exclude_from ^(@PKGLIBDIR@/pg_replica_runtime|@AGENT_DIR@|/usr/share/doc)/
# "AutoProv: no" would also drop config(NAME), which the package itself requires because of its configuration file.
%global __provides_exclude_from ^/

Name: @NAME@
Version: @VERSION@
Release: @RELEASE@%{?dist}
Summary: Consensus-driven failover for PostgreSQL @MAJOR@
License: PostgreSQL AND MIT AND ISC AND Apache-2.0
Provides: bundled(nodejs) = @NODE_VERSION@
Requires: postgresql@MAJOR@-server, glibc >= @GLIBC@, libgcc, libstdc++, openssl, util-linux@MORE_DEPENDS@
Recommends: iproute
Requires(post): /usr/sbin/update-alternatives
Requires(preun): /usr/sbin/update-alternatives

%description
The nodes use Raft to choose a primary, fence the old primary and bring it
back as a standby, without etcd or Consul. This package includes a private
copy of Node.js @NODE_VERSION@.

%install
mkdir -p "%{buildroot}"
cp -al "%{staged}/." "%{buildroot}"

%post
@PKGLIBDIR@/pg_replica_register add

%preun
if [ "$1" = 0 ]; then @PKGLIBDIR@/pg_replica_register remove; fi

%files
%defattr(-,root,root,-)
@BINDIR@/pg_replica*
@PKGLIBDIR@/pg_replica*
@AGENT_DIR@
@DATADIR@/extension/pg_replica*
%config(noreplace) /etc/needrestart/conf.d/@NAME@.conf
%doc /usr/share/doc/@NAME@
