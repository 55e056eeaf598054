#!/bin/bash
# libvirt 9.0 drops the element <reconnect> of an NBD disk without a word.
#
# Later versions of libvirt pass <reconnect delay='N'/> on to QEMU, whose requests then wait for
# a server that restarts. libvirt 9.0 knows the element only for vhost-user disks. It defines
# the domain all the same, with status 0 and no warning, and the guest gets I/O errors when the
# server restarts. Only --validate refuses the XML. The script uses libvirt's test driver, which
# shares the parser of domains with the QEMU driver and needs no daemon.
#
# Seen with libvirt-clients 9.0.0-4+deb12u2 of Debian 12, amd64:
#
#     Domain 'guest' defined from guest.xml
#     <source protocol='nbd' name='disk'>
#     <host name='127.0.0.1' port='10809'/>
#     </source>
#
# The script needs apt-get and dpkg of Debian 12. It installs nothing outside of a temporary folder.
set -euo pipefail
libvirt=9.0.0-4+deb12u2

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"

# The package and all that it depends on, as if nothing were installed.
mkdir -p deb/partial root
: >status
apt-get install -qq --download-only --no-install-recommends -o Dir::State::status="$dir/status" \
	-o Dir::Cache::archives="$dir/deb" "libvirt-clients=$libvirt" "libvirt0=$libvirt" >apt.log 2>&1 ||
	{ cat apt.log >&2; exit 1; }
for deb in deb/*.deb; do dpkg -x "$deb" root; done

cat >guest.xml <<-END
	<domain type='test'>
	  <name>guest</name>
	  <memory unit='MiB'>64</memory>
	  <os><type>hvm</type></os>
	  <devices>
	    <disk type='network' device='disk'>
	      <source protocol='nbd' name='disk'>
	        <host name='127.0.0.1' port='10809'/>
	        <reconnect delay='60'/>
	      </source>
	      <target dev='vda' bus='virtio'/>
	    </disk>
	  </devices>
	</domain>
END

out=$(HOME=$dir LC_ALL=C root/lib/x86_64-linux-gnu/ld-linux-x86-64.so.2 \
	--library-path root/usr/lib/x86_64-linux-gnu:root/lib/x86_64-linux-gnu \
	root/usr/bin/virsh -c test:///default 'define guest.xml; dumpxml guest' 2>&1)
sed -n "/defined/p; /<source/,/<\/source/s/^ *//p" <<<"$out"
grep -q "^Domain 'guest' defined" <<<"$out"
grep -q "<source protocol='nbd'" <<<"$out"
if grep -qiE 'reconnect|warning' <<<"$out"; then exit 1; fi
