# The guest of the tests of migration. Each round writes a block that nobody has written
# before, 256 KiB behind the last one, so the disk gains objects all the time. The round
# then checks that block and an older one. Every second round flushes. A round reports
# how many milliseconds its requests have spent at the disk.
holds() { # ROUND
	[ "$(dd if=$dev bs=4k skip=$(($1 * 64)) count=1 iflag=direct 2>/dev/null | tr -d '\0')" = "round $1" ] ||
		die "the block of round $1 is wrong"
}
round=0 before=0
while :; do
	[ $((round % 2)) = 0 ] && conv=sync || conv=sync,fsync
	echo "round $round" | dd of=$dev bs=4k seek=$((round * 64)) oflag=direct conv=$conv 2>/dev/null || die "write of round $round"
	holds $round
	holds $((RANDOM % (round + 1)))
	read -r _ _ _ reading _ _ _ writing _ <"/sys/block/${dev#/dev/}/stat"
	echo "GUEST-ROUND $round $((reading + writing - before)) ms"
	round=$((round + 1)) before=$((reading + writing))
	usleep 20000 # leaves the processor to the migration
done
