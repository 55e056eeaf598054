# The guest of TestVhostUserGuest. It rewrites and checks its disk on both queues until the
# disk grows. The host meanwhile restarts sheep and migrates the machine.
say "serial $(cat /sys/block/vda/serial), $(ls /sys/block/vda/mq | wc -l) queues"
size=$(blockdev --getsize64 $dev)

churn() { # CPU
	on="taskset $((1 << $1))" round=0
	while [ "$(blockdev --getsize64 $dev)" = "$size" ]; do
		round=$((round + 1))
		dd if=/bin/busybox of=/tmp/want$1 bs=4k skip=$((round % 200)) count=64 2>/dev/null
		$on dd if=/tmp/want$1 of=$dev bs=16k seek=$(($1 * 256)) oflag=direct conv=fsync 2>/dev/null || die "write on CPU $1"
		$on dd if=$dev of=/tmp/got$1 bs=16k skip=$(($1 * 256)) count=16 iflag=direct 2>/dev/null || die "read on CPU $1"
		cmp /tmp/want$1 /tmp/got$1 || die "CPU $1 reads other data in round $round"
		echo "GUEST-ROUND $1"
	done
}
churn 0 &
churn 1 &
wait

say "grown to $(blockdev --getsize64 $dev) bytes"
run dd if=/tmp/want0 of=$dev bs=1M seek=$((size >> 20)) oflag=direct
run blkdiscard -o "$size" -l 131072 $dev
run /sbin/xfs_io -c "fzero -k $((size + 131072)) 131072" $dev
[ "$(dd if=$dev bs=256k skip=$((size >> 18)) count=1 iflag=direct | tr -d '\0' | wc -c)" = 0 ] || die "zeroes read as data"
all
