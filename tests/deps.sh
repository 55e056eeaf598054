#!/bin/bash
# Installs the Debian packages that the tests use and this machine lacks.
# Arguments name further ones, as program:package.
set -euo pipefail

# program:Debian package; /sbin is not in everybody's PATH
needed=(
	tgtd:tgt tgtadm:tgt
	qemu-img:qemu-utils qemu-io:qemu-utils
	fusermount3:fuse3
	mkfs.ext4:e2fsprogs debugfs:e2fsprogs
	mkfs.xfs:xfsprogs
	fio:fio
	nbdinfo:libnbd-bin nbdcopy:libnbd-bin nbdsh:python3-libnbd
	nbdkit:nbdkit qemu-nbd:qemu-utils
	qemu-system-x86_64:qemu-system-x86 python3:python3
	gcc:gcc
	groff:groff-base
	corosync:corosync
	prometheus:prometheus promtool:prometheus
	ip:iproute2 nsenter:util-linux unshare:util-linux
)
PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin
packages=()
for need in "${needed[@]}" "$@"; do
	command -v "${need%%:*}" >/dev/null || packages+=("${need##*:}")
done
# The iSCSI driver of qemu-img is a file, not a program.
compgen -G '/usr/lib/*/qemu/block-iscsi.so' >/dev/null || packages+=(qemu-block-extra)
[[ -e /usr/share/zookeeper/bin/zkServer.sh ]] || packages+=(zookeeper) # not zookeeperd, which is the service
[[ -e /usr/include/stdlib.h ]] || packages+=(libc6-dev)
((${#packages[@]})) || exit 0

run=()
if ((EUID != 0)); then
	command -v sudo >/dev/null || {
		echo "the tests need these packages: ${packages[*]}; please install them" >&2
		exit 1
	}
	run=(sudo)
fi
export DEBIAN_FRONTEND=noninteractive
"${run[@]}" apt-get update -qq
"${run[@]}" apt-get install -qq -y --no-install-recommends "${packages[@]}" >/dev/null

# Debian starts these services when it installs them. The tests run their own.
for service in corosync prometheus; do
	if [[ " ${packages[*]} " == *" $service "* ]]; then
		"${run[@]}" invoke-rc.d --quiet $service stop || true # a container may have no init system
		"${run[@]}" update-rc.d $service disable || true
	fi
done
