# The Debian package. .ci/release sets the variables and runs nFPM in the repository's root.
name: trellis
version: ${VERSION} # nFPM converts 1.2.3-rc1 to 1.2.3~rc1, which Debian sorts before 1.2.3
arch: ${ARCH}
platform: linux
maintainer: The Trellis authors <trellisdb@users.noreply.github.com>
section: database
priority: optional
homepage: https://github.com/trellisdb/trellis
depends: [systemd]
recommends: [ca-certificates]
description: |
  clustered backend-as-a-service in one binary
  Trellis stores JSON entities for many organizations and applications,
  authenticates their users and enforces access rules, over the Apache Usergrid
  REST API. It runs as a single node or as a cluster.

# Every mode is explicit, so that the package does not depend on the umask of the checkout.
contents:
  - src: ${BINARY}
    expand: true
    dst: /usr/bin/trellis
    file_info: {mode: 0o755}
  - src: ${CONVERTER}
    expand: true
    dst: /usr/bin/trellis-import
    file_info: {mode: 0o755}
  - src: docs/install/trellis.yaml
    dst: /etc/trellis/trellis.yaml
    type: config
    file_info: {mode: 0o600} # the file contains secrets
  - src: docs/install/trellis.service
    dst: /usr/lib/systemd/system/trellis.service
    file_info: {mode: 0o644}
  - src: docs/install/sysusers.conf
    dst: /usr/lib/sysusers.d/trellis.conf
    file_info: {mode: 0o644}
  - src: ${LICENSES}
    expand: true
    dst: /usr/share/doc/trellis/copyright
    file_info: {mode: 0o644}

scripts:
  postinstall: .ci/debian/postinst
  preremove: .ci/debian/prerm
