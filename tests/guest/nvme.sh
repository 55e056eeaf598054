# The guest of TestNVMeGuest. It connects to two sheep, tries the commands of nvme-cli, and then
# runs load on ext4 and on XFS, each until its volume grows. The host meanwhile
# kills, freezes, cuts off and restarts the sheep.
nqn=nqn.2015-01.io.github.sheepdog
mkdir -p /etc/nvme
echo 11111111-2222-4333-8444-555555555555 >/etc/nvme/hostid
echo "nqn.2014-08.org.nvmexpress:uuid:$(cat /etc/nvme/hostid)" >/etc/nvme/hostnqn

secrets=
[ -z "$(arg secret)" ] || secrets="--dhchap-secret=$(arg secret) --dhchap-ctrl-secret=$(arg target)"
[ -z "$secrets" ] || { echo "$(arg secret) $(arg target)" >/tmp/secrets; proof="--secrets /tmp/secrets"; }

connect() { # PORT NAME [OPTION...]
	at=$1 subsystem=$nqn:$2
	shift 2
	/sbin/nvme connect -t tcp -a "$host" -s "$at" -n "$subsystem" --reconnect-delay 1 $secrets "$@"
}
await() { # WHAT COMMAND...
	what=$1
	shift
	for _ in $(seq 300); do "$@" && return; usleep 100000; done
	die "waited in vain for $what"
}
says() { # PATTERN ARGUMENT...: the output of nvme has the pattern
	pattern=$1
	shift
	/sbin/nvme "$@" >/tmp/out 2>&1
	grep -q -- "$pattern" /tmp/out || { cat /tmp/out; die "nvme $* does not say '$pattern'"; }
}
states() { cat /sys/block/nvme0c*n1/ana_state | sort | xargs; }
one_optimized() { [ "$(states)" = "non-optimized optimized" ]; }
both_live() { [ "$(cat /sys/class/nvme/nvme[01]/state | xargs)" = "live live" ]; }
zeroes() { [ "$(dd if=$dev bs=4k skip=$1 count=$2 iflag=direct 2>/dev/null | tr -d '\0' | wc -c)" = 0 ]; }

says "Number of Records 6" discover -t tcp -a "$host" -s "$(arg first)"
grep -q "subnqn: *$nqn:vol\$" /tmp/out && grep -q "trsvcid: *4420\$" /tmp/out || die "discovery: $(cat /tmp/out)"
/extra/dog nvme connect -n "$host:$(arg first)" $proof missing && die "a missing volume has a subsystem"
[ -z "$secrets" ] || ! (secrets=--dhchap-secret=$(arg target) && connect "$(arg first)" vol) || die "a wrong secret is accepted"
run connect "$(arg first)" vol --hdr-digest --data-digest
run /extra/dog nvme connect -n "$host:$(arg first),$host:$(arg second)" $proof vol
dev=/dev/nvme0n1
await "two paths" test -e /sys/block/nvme0c1n1/ana_state -a -b $dev
size=$(blockdev --getsize64 $dev)
say "$dev: $size bytes, cache '$(cat /sys/block/nvme0c0n1/queue/write_cache)', paths $(states), $(cat /sys/block/nvme0n1/wwid)"

says "mn *: Sheepdog" id-ctrl /dev/nvme0
says "lbads:9 " id-ns $dev
says "non-optimized" ana-log /dev/nvme0
says "value:0x00000001" get-feature /dev/nvme0 -f 6
says "Success" write $dev -s 8 -c 7 -z 4096 -d /bin/busybox --force-unit-access
zeroes 1 1 && die "a write reads as zeroes"
says "Success" write-zeroes $dev -s 8 -c 7
zeroes 1 1 || die "zeroes read as data"
await "one optimized path" one_optimized
/extra/dog nvme list -r | grep "^vol $size $dev $host:[0-9]* optimized\$" || die "$(/extra/dog nvme list)"

head -c 3145728 /dev/urandom >/tmp/pattern
run dd if=/tmp/pattern of=$dev bs=1M seek=3 oflag=direct conv=fsync
dd if=$dev bs=1M skip=3 count=3 iflag=direct 2>/dev/null | cmp - /tmp/pattern || die "large transfers differ"
run blkdiscard $dev
zeroes 768 768 || die "a discarded range reads as data"

run /sbin/nvme reset /dev/nvme0
await "both paths after a reset" both_live
echo round-robin >/sys/class/nvme-subsystem/nvme-subsys0/iopolicy

blocks() { stat -f -c %b $mnt; }
for fs in ext4 xfs; do
	makefs 2>/tmp/complaints
	! grep "invalid stripe" /tmp/complaints || die "mkfs dislikes the preferred sizes"
	mountit
	fill
	run /extra/load $mnt/load $dev
	before=$(blocks)
	if [ $fs = xfs ]; then run /sbin/xfs_growfs $mnt >/dev/null; else run /sbin/resize2fs $dev; fi
	[ "$(blocks)" -gt "$before" ] || die "$fs has not grown"
	/extra/dog nvme disconnect vol && die "a mounted device is disconnected"
	run umount $mnt
	check
	mountit ro
	verify
	run umount $mnt
done

snapshot=$(/extra/dog nvme connect -n "$host:$(arg first)" $proof vol@ext4) || die "the snapshot"
[ "$(blockdev --getro "$snapshot")" = 1 ] || die "the snapshot can be written"
run blkdiscard "$(/extra/dog nvme connect -n "$host:$(arg second)" $proof full)"

run dd if=/tmp/pattern of=$dev bs=1M seek=3 oflag=direct
echo "GUEST-WROTE $(sha256sum </tmp/pattern)"
for device in vol "$snapshot" full; do run /extra/dog nvme disconnect "$device"; done
[ -z "$(/extra/dog nvme list -r)" ] || die "$(/extra/dog nvme list)"
dmesg | grep -i 'I/O error' && die "the kernel has seen errors"
