#!/bin/bash
# Boots systemd in a fresh root: boot.sh DIRECTORY CGROUP...
#
# The root sees this machine's programs and package database through overlays, so nothing
# that it installs reaches this machine. The caller provides a private mount namespace.
set -euo pipefail
mkdir -p "$1"/root/{root,tmp,var/log}
cd "$1"
shift
for cgroup; do
	echo $$ >"$cgroup/cgroup.procs"
done
for dir in usr etc var/lib/dpkg; do
	mkdir -p {root,upper,work}/$dir
	mount -t overlay overlay -o "lowerdir=/$dir,upperdir=upper/$dir,workdir=work/$dir" root/$dir
done
if [[ ! -e root/bin ]]; then
	ln -s usr/{bin,sbin,lib,lib64} root
	rm -rf root/etc/{systemd/system/*,rc?.d/*,fstab,sheepdog,dpkg/dpkg.cfg.d/*} root/var/lib/dpkg/{lock*,triggers/File}
	systemd-id128 new >root/etc/machine-id
	for unit in ldconfig.service systemd-{logind,journal-catalog-update}.service {getty,timers}.target; do
		ln -s /dev/null root/etc/systemd/system/$unit
	done
fi
mount -t tmpfs tmpfs /run # for the locks of systemd-nspawn
exec systemd-nspawn --quiet --directory "$PWD/root" --machine "${PWD##*/}" --register=no --keep-unit --link-journal=no \
	--resolv-conf=off --timezone=off --console=read-only --rlimit=NOFILE="$(ulimit -Hn)" \
	/lib/systemd/systemd --unit=multi-user.target
