#!/bin/bash
# Runs a libvirt daemon of the user nobody that keeps all its files in DIR.
#
#   libvirtd.sh DIR HOSTNAME
#
# Its socket is DIR/libvirt/libvirt-sock. It has its own host name and host UUID, or libvirt
# would refuse to migrate between two of them. Its guests end with it.
set -euo pipefail
dir=$1
mkdir -p "$dir/libvirt"
echo "host_uuid = \"$(cat /proc/sys/kernel/random/uuid)\"" >"$dir/libvirt/libvirtd.conf"
echo "log_outputs = \"3:file:$dir/libvirtd.log\"" >>"$dir/libvirt/libvirtd.conf"
printf '%s\n' 'stdio_handler = "file"' 'max_core = 0' >"$dir/libvirt/qemu.conf"
chown -R nobody: "$dir"
export HOME=$dir XDG_CONFIG_HOME=$dir XDG_RUNTIME_DIR=$dir XDG_CACHE_HOME=$dir/cache
exec unshare --uts --pid --mount-proc --kill-child sh -c '
	echo "$0" >/proc/sys/kernel/hostname
	setpriv --reuid nobody --regid nogroup --clear-groups /usr/sbin/libvirtd & wait' "$2"
