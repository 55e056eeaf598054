#!/bin/bash
# How fast claims get volumes. make bench-kubernetes runs it in lab.sh, and docs/guides/kubernetes.md has its figures.
#
# It measures twice, because two settings of Kubernetes decide more than the driver does: first with their
# defaults, and then with the values that the guide recommends. ROUNDS is the number of pods of each kind (20).
set -euo pipefail
here=$(dirname "$(realpath "$0")")
source "$here/setup.sh"
rounds=${ROUNDS:-20}

# observe KIND FIELD notes each change of the objects in the file "seen", with its time.
observe() {
	kubectl get "$1" --watch -o "jsonpath={.metadata.name} {$2}{\"\\n\"}" | while read -r line; do echo "$EPOCHREALTIME $1 $line"; done >>seen &
}

# spans PREFIX KIND PHASE prints the seconds from the first sign of each name to that phase of its object, sorted.
spans() {
	awk -v prefix="^$1[0-9]" -v kind="$2" -v phase="$3" '$3 ~ prefix {
		if (!($3 in first) || $1 < first[$3]) first[$3] = $1
		if ($2 == kind && $4 == phase && !($3 in last)) last[$3] = $1
	} END { for (name in last) printf "%.3f\n", last[name] - first[name] }' seen | sort -n
}
reached() { (($(spans "${@:2}" | wc -l) == $1)); }
median() { spans "$@" | awk '{ all[NR] = $1 } END { printf "%.2f s", (all[int((NR + 1) / 2)] + all[int(NR / 2) + 1]) / 2 }'; }

# The pods start at a fixed pace. If each followed the one before, it would fall into step with the kubelet's timers.
pods() {
	local n
	for n in $(seq "$rounds"); do
		pod "$1-empty$n" "node$((n % NODES + 1))" | create
		{ claim "$1-claim$n" sheepdog; pod "$1-claim$n" "node$(((n + 1) % NODES + 1))" "$1-claim$n"; } | create
		sleep 1.3
	done
	await 300 reached "$rounds" "$1-claim" pod Running
	echo "$1: a pod runs after $(median "$1-empty" pod Running) with an emptyDir, and after $(median "$1-claim" pod Running) with a new claim"
}

# changes prints how often somebody has changed a claim or a PersistentVolume that existed.
changes() { kubectl get --raw /metrics | awk '/^apiserver_request_total.*resource="persistentvolume.*verb="(PUT|PATCH)"/ { sum += $NF } END { print sum + 0 }'; }

hundred_claims() {
	local n before began
	before=$(changes) began=$EPOCHREALTIME
	for n in $(seq 100); do claim "$1-many$n" sheepdog; done | create
	await 300 reached 100 "$1-many" pvc Bound
	awk -v began="$began" -v name="$1" -v changes=$(($(changes) - before)) '$1 > began && !known[$2 $3 $4]++ {
		if ($2 == "pv") made = $1 - began
		if ($2 == "pvc" && $4 == "Bound") bound = $1 - began
	} END { printf "%s: 100 claims have volumes after %.1f s, and are bound after %.1f s and %d changes\n", name, made, bound, changes }' seen
}

# Each of the 2560 objects of the source exists, so a clone has the whole map. The lab has no room to fill them.
clones() {
	local n
	{ claim source sheepdog 'volumeMode: Block'; pod filler node1 source raw; } | create
	running filler
	kubectl exec filler -- sh -c 'for n in $(seq 0 2559); do dd if=/bin/busybox of=/data bs=4k count=1 seek=$((n * 1024)) conv=notrunc status=none; done; sync /data'
	dog vdi list "$(field pvc/source .spec.volumeName)"
	for n in $(seq "$rounds"); do
		claim "blank$n" sheepdog 'volumeMode: Block' | create
		until reached "$n" blank pvc Bound; do sleep 0.1; done
		claim "clone$n" sheepdog 'volumeMode: Block, dataSource: {kind: PersistentVolumeClaim, name: source}' | create
		until reached "$n" clone pvc Bound; do sleep 0.1; done
	done
	echo "a claim of 10 GiB is bound after $(median blank pvc Bound) if it is empty, and after $(median clone pvc Bound) if it is a clone"
}

tune() {
	local n
	controller_manager --kube-api-qps=200 --kube-api-burst=300
	for n in $(seq "$NODES"); do
		printf 'nodeStatusUpdateFrequency: 1s\nnodeStatusReportFrequency: 5m\n' >>"$LAB/node$n/kubelet.yaml"
		on "node$n" sh -c 'kill $(pgrep -x kubelet)'
	done
	sleep 15 # they list all objects anew
}

memory() {
	local n
	for n in $(seq "$NODES"); do
		echo "node$n: the driver has $(on "node$n" sh -c 'ps -o rss= $(pgrep -f "^sheep-csi node")' | awk '{ printf "%.1f", $1 / 1024 }') MiB" \
			"with $(find "$LAB/node$n"/kubelet/plugins/*/devices -type l | wc -l) volumes"
	done
}

prepare >/dev/null
follow '--create-namespace' >/dev/null
settled
observe pod .status.phase
observe pvc .status.phase
observe pv .kind
pods default
hundred_claims default
tune
pods tuned
hundred_claims tuned
clones
memory
delete_all
