#!/bin/bash
# Installs the Debian packages that the tests use and this machine lacks.
# It names them first, and asks if it has a terminal.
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
	gcc:gcc prove:perl
	groff:groff-base fish:fish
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
mapfile -t packages < <(printf '%s\n' "${packages[@]}" | sort -u)

echo "The tests need these Debian packages: ${packages[*]}"
run=()
if ((EUID != 0)); then
	command -v sudo >/dev/null || {
		echo "Please install them as root. 'make quick' needs none of them." >&2
		exit 1
	}
	run=(sudo)
fi
if [[ -t 0 && -t 1 && -z ${CI:-} ]]; then
	read -rp "Install them with ${run[*]:+sudo }apt-get? [Y/n] " answer
	[[ $answer == '' || $answer == [Yy]* ]] || {
		echo "Nothing was installed. 'make quick' needs none of them." >&2
		exit 1
	}
else
	echo "Installing them with ${run[*]:+sudo }apt-get."
fi
run+=(env DEBIAN_FRONTEND=noninteractive) # sudo drops the environment
"${run[@]}" apt-get update -qq
"${run[@]}" apt-get install -qq -y --no-install-recommends "${packages[@]}" >/dev/null

# Debian starts these services when it installs them. The tests run their own.
for service in corosync prometheus postgresql; do
	if [[ " ${packages[*]} " == *" $service "* ]]; then
		"${run[@]}" invoke-rc.d --quiet $service stop || true # a container may have no init system
		"${run[@]}" update-rc.d $service disable || true
	fi
done
