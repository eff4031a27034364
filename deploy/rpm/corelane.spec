# `cargo xtask dist --format rpm` defines corelane_version, and corelane_tree with the files.

# The files are final, and the binary keeps its symbols for backtraces.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
%global _buildhost localhost
%global _binary_payload w6.gzdio
# SHA-256, which a host in FIPS mode requires.
%global _binary_filedigest_algorithm 8
%global __requires_exclude_from ^/usr/share/

Name: corelane
Version: %{corelane_version}
Release: 1
Summary: Kafka-compatible broker and KRaft controller
License: Apache-2.0
Requires(pre): shadow-utils
# From version 4.19 on, rpmbuild makes the owners of the files requirements.
Provides: user(corelane) group(corelane)

%description
Corelane speaks the Apache Kafka protocol, stores data in Kafka's file
formats and reads Kafka's server.properties. It runs one thread per core.

%install
mkdir -p "%{buildroot}/var/lib/corelane"
cp -a "%{corelane_tree}/." "%{buildroot}"
cd "%{buildroot}/usr/share/zsh"
mv vendor-completions site-functions

%pre
getent group corelane >/dev/null || groupadd --system corelane
getent passwd corelane >/dev/null || useradd --system --gid corelane \
    --home-dir /var/lib/corelane --shell /usr/sbin/nologin corelane

%post
# The service is neither started nor restarted: a new node needs formatting, and the nodes of a
# cluster must restart one at a time.
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || true
fi

%preun
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then
    systemctl disable --now corelane.service || true
fi

%postun
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || true
fi

%files
%defattr(-, root, root, -)
%dir /etc/corelane
%config(noreplace) %attr(0640, root, corelane) /etc/corelane/server.properties
%dir %attr(0750, corelane, corelane) /var/lib/corelane
/usr/bin/corelane
/usr/lib/systemd/system/corelane.service
/usr/share/bash-completion/completions/corelane
/usr/share/doc/corelane
/usr/share/fish/vendor_completions.d/corelane.fish
/usr/share/man/man1/*
/usr/share/zsh/site-functions/_corelane
