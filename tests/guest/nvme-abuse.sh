# The guest of TestNVMeAtRealSizes. The parameter sheep is the native port of a node, and first and
# second are two NVMe ports. The cluster has the given number of volumes, from v0 on.
mkdir -p /etc/nvme
echo nqn.2026-01.example:guest >/etc/nvme/hostnqn
echo 11111111-2222-4333-8444-555555555555 >/etc/nvme/hostid
export SHEEPDOG_NVME_ADDR=$host:$(arg first),$host:$(arg second)
sheep=$(arg sheep)

vdi() { /extra/dog vdi "$@" -a "$host" -p "$sheep"; }
connect() { dev=$(/extra/dog nvme connect "$1") || die "connect $1"; }
disconnect() { run /extra/dog nvme disconnect "$@"; }
refused() { # PATTERN COMMAND...
	pattern=$1
	shift
	! "$@" >/tmp/out 2>&1 && grep -- "$pattern" /tmp/out || die "$* does not fail with '$pattern': $(cat /tmp/out)"
}
put() { echo "$1" | dd of=$dev bs=512 seek=${2:-0} conv=sync,fsync oflag=direct 2>/dev/null; }
has() { [ "$(dd if=$dev bs=512 skip=${2:-0} count=1 iflag=direct 2>/dev/null | tr -d '\0')" = "$1" ]; }
await() { for _ in $(seq 600); do "$@" && return; usleep 100000; done; die "waited in vain for $*"; }
pathless() { ! grep -qs live /sys/class/nvme/*/state; }

/sbin/nvme discover -t tcp -a "$host" -s "$(arg first)" >/tmp/out
[ "$(grep -c 'subnqn:.*:v[0-9]' /tmp/out)" = $((2 * $(arg volumes))) ] || die "discovery: $(head /tmp/out)"

run vdi create --hyper huge 64T
connect huge
last=$((64 * 2147483648 - 1))
run put far $last
run has far $last
disconnect huge

connect v0
fs=xfs
makefs; mountit; fill
run fstrim $mnt
verify
run umount $mnt
run blkdiscard $dev
vdi list --json v0 | grep '"used": 0,' || die "a discard leaves data"
disconnect v0

for name in "a b" a:1 ü/x; do
	run vdi create "$name" 1000
	connect "$name"
	disconnect "$name"
done
refused "makes no NQN" /extra/dog nvme connect a,b
refused "may be missing" /extra/dog nvme connect nothing
refused "Failed" /extra/dog nvme connect -n "$host:$sheep" v1

# A host that writes keeps its volume, until it is detached.
connect v1
run put one
run vdi snapshot -s one v1
run put two
refused "nvme:nqn.2026-01.example:guest" vdi rollback -f -s one v1
refused "nvme:nqn.2026-01.example:guest" vdi rename v1 other
disconnect v1
connect v1
run vdi rollback -f -s one v1
await has one
run put three
run vdi detach v1 127.0.0.1
put four && die "a detached host writes"
disconnect v1
refused "not admitted" /extra/dog nvme connect v1

# A write for a deleted volume waits for a path, and must spare the next volume of that name.
connect v2
exec 4<>$dev
run vdi delete v2
await pathless
(echo stale | dd bs=512 conv=sync,fsync >&4 2>/dev/null) &
writer=$!
exec 4>&-
refused "Failed" /extra/dog nvme connect v2
run vdi create v2 8M
connect v2
wait $writer && die "a write to a deleted volume succeeds"
[ "$(blockdev --getsize64 $dev)" = 8388608 ] && has "" || die "$dev is not the new, empty volume"
disconnect v2

# A volume has one UUID under its old and its new name, and Linux takes that only once.
connect v3
run vdi rename v3 renamed
await pathless
disconnect -f v3
connect renamed
disconnect renamed
[ -z "$(/extra/dog nvme list -r)" ] || die "$(/extra/dog nvme list)"
