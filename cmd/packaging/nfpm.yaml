# build.sh sets the variables, and runs nfpm in a directory with these files and the tree usr.
name: sheepdog
version: ${VERSION}
version_schema: none
release: "1"
arch: ${GOARCH}
section: admin
maintainer: ${MAINTAINER}
description: |-
  distributed block store for virtual machines
  Sheepdog keeps virtual disks on a cluster of ordinary machines, and serves
  them over NBD and its native protocol. This package has the daemon sheep, the
  administration program dog, and the file system sheepfs.
recommends: [fuse3, ca-certificates]
umask: 0o022

contents:
  - {src: usr/sbin/*, dst: /usr/sbin/}
  - {src: dog, dst: /usr/sbin/collie, type: symlink}
  - {src: sheepfs, dst: /usr/sbin/mount.sheepfs, type: symlink}
  - {src: "*.service", dst: /usr/lib/systemd/system/}
  - {src: sheepdog.default, dst: /etc/default/sheepdog, type: config|noreplace}
  - {src: sheepdog.init, dst: /etc/init.d/sheepdog, type: config|noreplace, file_info: {mode: 0o755}, packager: deb}
  - {dst: /etc/sheepdog, type: dir, file_info: {owner: sheepdog, group: sheepdog, mode: 0o755}}
  - {src: usr/man/*, dst: /usr/share/man/man8/}
  - {src: dog.8.gz, dst: /usr/share/man/man8/collie.8.gz, type: symlink}
  - {src: sheepfs.8.gz, dst: /usr/share/man/man8/mount.sheepfs.8.gz, type: symlink}
  - {src: usr/doc, dst: /usr/share/doc/sheepdog, type: tree}
  - {src: usr/bash/*, dst: /usr/share/bash-completion/completions/}
  - {src: usr/fish/*, dst: /usr/share/fish/vendor_completions.d/}
  - {src: usr/zsh/*, dst: /usr/share/zsh/vendor-completions/, packager: deb}
  - {src: usr/zsh/*, dst: /usr/share/zsh/site-functions/, packager: rpm}

scripts:
  preinstall: scripts/preinstall
  postinstall: scripts/postinstall
  preremove: scripts/preremove
  postremove: scripts/postremove

deb:
  predepends: [passwd]
overrides:
  deb:
    depends: [procps] # kill, for a reload
  rpm:
    depends: [/usr/sbin/useradd, util-linux]
