# The command and the service. They are static programs without dependencies.
name: coffer
arch: ${GOARCH}
platform: linux
version: ${PACKAGE_VERSION}
version_schema: none
maintainer: The coffer authors <coffer@localhost>
homepage: ${ADDRESS}
description: |
  End-to-end encrypted backup
  Makes encrypted, deduplicated backups to disks and buckets. It also
  encrypts what S3 clients store. To get started, open coffer from your menu,
  or run "coffer setup".
license: Apache-2.0 AND LGPL-3.0-only # the second one is for libheif
section: utils
priority: optional
recommends: [openssh-client, bubblewrap] # for sftp:// targets and the restore tests of databases
overrides:
  rpm:
    recommends: [openssh-clients, bubblewrap]
contents:
  - {src: root/, dst: /, type: tree}
scripts:
  postinstall: postinst
  preremove: prerm
  postremove: postrm
rpm:
  buildhost: coffer
