name: ganglion
arch: ${ARCH}
platform: linux
version: ${PKG_VERSION}
version_schema: none
section: admin
priority: optional
maintainer: The ganglion authors <maintainers@ganglion.dev>
description: |
  mesh of agents that runs your apps on your own hosts
  One agent a host gossips health, elects a leader that holds what you declared,
  and heals its own copies at once.
homepage: https://github.com/ganglion-mesh/ganglion
license: Apache-2.0
# Backups run it.
recommends:
  - restic
contents:
  - src: ${BIN}
    dst: /usr/bin/ganglion
    expand: true
    file_info: {mode: 0755}
  # Owned, so that rpm removes them with the last file in them.
  - {dst: /etc/ganglion, type: dir, file_info: {mode: 0755}}
  - {dst: /usr/lib/ganglion, type: dir, file_info: {mode: 0755}}
  - {dst: /usr/share/licenses, type: dir, packager: rpm, file_info: {mode: 0755}}
  - {dst: /usr/share/licenses/ganglion, type: dir, packager: rpm, file_info: {mode: 0755}}
  - {dst: /usr/share/fish, type: dir, packager: rpm, file_info: {mode: 0755}}
  - {dst: /usr/share/fish/vendor_completions.d, type: dir, packager: rpm, file_info: {mode: 0755}}
  - {dst: /usr/share/zsh/site-functions, type: dir, packager: rpm, file_info: {mode: 0755}}
  - {dst: /etc/needrestart, type: dir, packager: rpm, file_info: {mode: 0755}}
  - {dst: /etc/needrestart/conf.d, type: dir, packager: rpm, file_info: {mode: 0755}}
  - {dst: /usr/lib/NetworkManager, type: dir, packager: rpm, file_info: {mode: 0755}}
  - {dst: /usr/lib/NetworkManager/conf.d, type: dir, packager: rpm, file_info: {mode: 0755}}
  - src: packaging/neighbours/needrestart.conf
    dst: /etc/needrestart/conf.d/50-ganglion.conf
    type: config|noreplace
    file_info: {mode: 0644}
  - src: packaging/neighbours/networkd.network
    dst: /usr/lib/systemd/network/00-ganglion.network
    file_info: {mode: 0644}
  - src: packaging/neighbours/NetworkManager.conf
    dst: /usr/lib/NetworkManager/conf.d/50-ganglion.conf
    file_info: {mode: 0644}
  - src: packaging/lib/reload-managers.sh
    dst: /usr/lib/ganglion/reload-managers
    file_info: {mode: 0755}
  - src: packaging/lib/stop-copies.sh
    dst: /usr/lib/ganglion/stop-copies
    file_info: {mode: 0755}
  - src: packaging/lib/selinux.sh
    dst: /usr/lib/ganglion/selinux
    packager: rpm
    file_info: {mode: 0755}
  - src: packaging/selinux/ganglion.cil
    dst: /usr/lib/ganglion/ganglion.cil
    packager: rpm
    file_info: {mode: 0644}
  - src: packaging/systemd/ganglion.service
    dst: /usr/lib/systemd/system/ganglion.service
    file_info: {mode: 0644}
  - src: packaging/systemd/ganglion.sysusers
    dst: /usr/lib/sysusers.d/ganglion.conf
    file_info: {mode: 0644}
  - src: packaging/systemd/ganglion.tmpfiles
    dst: /usr/lib/tmpfiles.d/ganglion.conf
    file_info: {mode: 0644}
  # The deb brings no agent.hcl: dpkg would ask about one that the
  # administrator wrote before the installation, and stop where nobody answers.
  # rpm never asks.
  - src: packaging/agent.hcl
    dst: /etc/ganglion/agent.hcl
    type: config|noreplace
    packager: rpm
    file_info: {mode: 0640}
  - src: packaging/agent.hcl
    dst: /usr/share/doc/ganglion/examples/agent.hcl
    file_info: {mode: 0644}
  - src: packaging/deb/copyright
    dst: /usr/share/doc/ganglion/copyright
    packager: deb
    file_info: {mode: 0644}
  - src: packaging/deb/lintian-overrides
    dst: /usr/share/lintian/overrides/ganglion
    packager: deb
    file_info: {mode: 0644}
  - src: ${MADE}/changelog.gz
    dst: /usr/share/doc/ganglion/changelog.gz
    expand: true
    packager: deb
    file_info: {mode: 0644}
  - src: LICENSE
    dst: /usr/share/licenses/ganglion/LICENSE
    packager: rpm
    type: license
    file_info: {mode: 0644}
  - src: ${MADE}/third-party-licenses.gz
    dst: /usr/share/doc/ganglion/third-party-licenses.gz
    expand: true
    file_info: {mode: 0644}
  - src: ${MADE}/man/*
    dst: /usr/share/man/man1/
    expand: true
    file_info: {mode: 0644}
  - src: ${MADE}/completion/bash
    dst: /usr/share/bash-completion/completions/ganglion
    expand: true
    file_info: {mode: 0644}
  - src: ${MADE}/completion/zsh
    dst: /usr/share/zsh/vendor-completions/_ganglion
    expand: true
    packager: deb
    file_info: {mode: 0644}
  - src: ${MADE}/completion/zsh
    dst: /usr/share/zsh/site-functions/_ganglion
    expand: true
    packager: rpm
    file_info: {mode: 0644}
  - src: ${MADE}/completion/fish
    dst: /usr/share/fish/vendor_completions.d/ganglion.fish
    expand: true
    file_info: {mode: 0644}
  - src: ${MADE}/doc/
    dst: /usr/share/doc/ganglion/
    type: tree
    expand: true
overrides:
  deb:
    scripts:
      postinstall: packaging/deb/postinst.sh
      preremove: packaging/deb/prerm.sh
      postremove: packaging/deb/postrm.sh
  rpm:
    scripts:
      postinstall: packaging/rpm/post.sh
      preremove: packaging/rpm/preun.sh
      postremove: packaging/rpm/postun.sh
