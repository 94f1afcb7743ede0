# A vault server. It loads the driver of its HSM, so it needs libc.
name: coffer-vault
arch: ${GOARCH}
platform: linux
version: ${PACKAGE_VERSION}
version_schema: none
maintainer: The coffer authors <coffer@localhost>
homepage: ${ADDRESS}
description: |
  Vault server for coffer
  Returns a backup key for its owner's password, and destroys the key after ten
  wrong ones. To start it, run "coffer-vault up".
license: Apache-2.0
section: utils
priority: optional
contents:
  - {src: root/, dst: /, type: tree}
scripts:
  postinstall: postinst
  preremove: prerm
  postremove: postrm
overrides:
  deb:
    depends: [libc6]
    recommends: [softhsm2, tpm-udev] # tpm-udev gives the TPM a group that the service can join
  rpm:
    depends: [glibc]
    recommends: [softhsm, tpm2-tss]
rpm:
  buildhost: coffer
