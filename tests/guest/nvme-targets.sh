# The guest of TestNVMeBesideTheKernelsTarget. It is two hosts, a and b, and sends the same commands
# to a sheep and to the kernel's own target. A line has the answer of the sheep, and that of the kernel
# if it differs. "-n 1" stands for the id of the namespace. The reservations of a kernel that has none are left out.
ours=nqn.2015-01.io.github.sheepdog theirs=nqn.2026-01.example:kernel
port=$(tr ' ' '\n' </proc/cmdline | sed -n 's/^g\.first=//p')

mount -t configfs c /sys/kernel/config 2>/dev/null
cd /sys/kernel/config/nvmet || exit
truncate -s 16M /tmp/image
mkdir -p subsystems/$theirs/namespaces/1 ports/1
echo 1 >subsystems/$theirs/attr_allow_any_host
namespace=subsystems/$theirs/namespaces/1
printf /tmp/image >$namespace/device_path
echo 1 >$namespace/buffered_io
[ -e $namespace/resv_enable ] && echo 1 >$namespace/resv_enable && reserves=1
echo 1 >$namespace/enable
for setting in trtype=tcp adrfam=ipv4 traddr=127.0.0.1 trsvcid=4420; do echo "${setting#*=}" >"ports/1/addr_${setting%=*}"; done
ln -s "$PWD/subsystems/$theirs" ports/1/subsystems/
cd /

connect() { # HOST ADDRESS PORT SUBSYSTEM: links /dev/SUBSYSTEM-HOST to the controller
	id=${1}1111111-2222-4333-8444-555555555555
	exec 3<>/dev/nvme-fabrics
	printf "transport=tcp,traddr=$2,trsvcid=$3,nqn=$4,hostnqn=nqn.2014-08.org.nvmexpress:uuid:$id,hostid=$id" >&3
	n=$(sed -n 's/^instance=\([0-9]*\).*/\1/p' <&3)
	exec 3>&-
	for _ in $(seq 300); do ls -d /sys/class/nvme/nvme$n/nvme*n1 >/dev/null 2>&1 && break; usleep 100000; done
	ln -s /dev/nvme$n "/dev/${4#*:}-$1"
	cat /sys/class/nvme/nvme$n/nvme*n1/nsid >"/tmp/${4#*:}"
}
for host in a b; do
	connect $host 10.0.2.2 "$port" $ours:shared
	connect $host 10.0.2.2 "$port" $ours:alone
	connect $host 127.0.0.1 4420 $theirs
done

answer() { # SUBSYSTEM HOST COMMAND ARGUMENT...: prints the status, or the fields that $show matches
	device=$(readlink "/dev/$1-$2") command=$3 namespace=$(cat "/tmp/$1")
	shift 3
	if nvme "$command" "$device" $(echo " $* " | sed "s/ -n 1 / -n $namespace /") >/tmp/out 2>&1; then
		echo ok $(grep -aE "^ *(${show:-none}) *:" /tmp/out | tr -d ' \t')
	else
		sed -n 's/^NVMe status: \([^:(]*\).*/\1/p' /tmp/out | grep . || tail -n1 /tmp/out
	fi
}
ask() { # HOST COMMAND ARGUMENT...
	sheep=$(answer shared "$@")
	kernel=$sheep
	[ -n "$skip" ] || kernel=$(answer kernel "$@")
	[ "$sheep" = "$kernel" ] && echo "ANSWER $*: $sheep" || echo "ANSWER $*: $sheep; the kernel: $kernel"
}
block="-n 1 -s 8 -c 0 -z 512"
write="write $block -d /bin/busybox" read="read $block -d /dev/null"

for command in id-ctrl "id-ns -n 1" "ns-descs -n 1" list-ns smart-log error-log fw-log ana-log effects-log "get-feature -f 6" "get-feature -f 7" \
	"$write" "$write -f" "$read" "flush -n 1" "write-zeroes -n 1 -s 8 -c 7" "dsm -n 1 -d -s 0 -b 8" \
	"read -n 1 -s 99999 -c 0 -z 512" "compare $block -d /bin/busybox" "id-ns -n 2" "get-log -i 0xee -l 512" "device-self-test -s 1"; do
	ask a $command
done
echo "ANSWER a volume that is not shared: $(answer alone a $write), and for the second host: $(answer alone b $write)"

[ -n "$reserves" ] || skip=1
report() { show='gen|rtype|regctl|rcsts|rkey' ask "$1" resv-report -n 1 -e -d 47; }
ask a resv-register -n 1 -k 10
ask a resv-register -n 1 -k 12
ask b resv-acquire -n 1 -c 11 -t 1
ask b resv-register -n 1 -k 11
ask a resv-acquire -n 1 -c 10 -t 1
ask b resv-acquire -n 1 -c 11 -t 1
for host in a b; do ask $host $write; ask $host $read; ask $host flush -n 1; done
report b
ask b resv-acquire -n 1 -c 11 -p 10 -t 2 -a 2
for host in a b; do ask $host $write; ask $host $read; done
ask a resv-acquire -n 1 -c 10 -p 11 -t 2 -a 1
ask a resv-register -n 1 -k 10
ask a resv-acquire -n 1 -c 10 -p 11 -t 3 -a 1
ask b $write
report a
ask a resv-report -n 1
ask a resv-release -n 1 -c 10 -t 1
ask a resv-release -n 1 -c 10 -t 3
ask b $write
ask b resv-register -n 1 -k 11 -r 2 -i
ask a resv-register -n 1 -c 10 -k 0 -r 2
ask a resv-register -n 1 -k 10 -p 3
ask a resv-release -n 1 -c 10 -a 1
report a
nvme disconnect-all
