# What day.sh and speed.sh share: the parts that a real cluster has and the lab lacks, and small tools.

root=$(realpath "$here/../..")
source "$here/guide.sh"

fail() { echo "FAILED: $*" >&2; exit 1; }
field() { kubectl get "$1" -o "jsonpath={$2}"; }
is() { [[ $(field "$1" "$2") == "$3" ]]; }
none() { local out; out=$("$@") && [[ -z $out ]]; }
has() { local out; out=$("${@:2}") && grep -q -- "$1" <<<"$out"; }
dog() { kubectl -n sheepdog exec ds/sheepdog-sheep -- dog "$@"; }
part() { kubectl -n sheepdog get pods -l "app.kubernetes.io/component=$1" -o name "${@:2}"; }
guarded() { [[ $(kubectl -n sheepdog get pdb sheepdog-guard -o 'jsonpath={.status.currentHealthy}') == "$NODES" ]]; }

# settled waits until all parts of the chart are up to date and ready, and the cluster is healthy.
settled() {
	local name
	for name in ds/sheepdog-{sheep,node} deployment/sheepdog-{controller,guard}; do
		kubectl -n sheepdog rollout status --timeout=15m "$name" >/dev/null
	done
	await 300 guarded
	await 300 dog cluster health
}

# prepare gives the lab the sidecars under the names that the chart has, and the controller of snapshots.
prepare() {
	local name program dir
	for name in $(sed -n 's|.* \(registry.k8s.io/.*\)|\1|p' "$root/cmd/packaging/chart/values.yaml"); do
		program=$(basename "${name%:*}") dir=$(mktemp -d -p "$LAB")
		install -Dp "$SIDECARS/$program" "$dir/bin/sidecar"
		image "$name" "$dir" /bin/sidecar
	done
	kubectl create -f "$SIDECARS/crd" >/dev/null
	kubectl wait --for=condition=Established --timeout=5m crd --all >/dev/null
	"$SIDECARS/snapshot-controller" --kubeconfig "$KUBECONFIG" &>"$LAB/snapshot-controller.log" &
	follow 'crane push'
	manifest values.yaml >values.yaml
	echo 'cluster: {args: [--class=ssd]}' >>values.yaml # the stores are on tmpfs, which has no class
}

# claim NAME CLASS SPEC prints a claim. SPEC has further fields, which win.
claim() {
	local spec="storageClassName: $2${3:+, $3}"
	[[ $spec == *accessModes* ]] || spec+=', accessModes: [ReadWriteOnce]'
	[[ $spec == *resources* ]] || spec+=', resources: {requests: {storage: 10Gi}}'
	printf -- '---\n{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: %s}, spec: {%s}}\n' "$1" "$spec"
}

# pod NAME NODE CLAIM [raw] prints a pod that has a claim at /data. Without a claim it has an emptyDir.
pod() {
	local volume='emptyDir: {}' use='volumeMounts: [{name: data, mountPath: /data}]'
	[[ -z ${3:-} ]] || volume="persistentVolumeClaim: {claimName: $3}"
	[[ -z ${4:-} ]] || use='volumeDevices: [{name: data, devicePath: /data}]'
	cat <<-Y
		---
		apiVersion: v1
		kind: Pod
		metadata: {name: $1}
		spec:
		  nodeSelector: {kubernetes.io/hostname: $2}
		  containers: [{name: shell, image: lab.test/busybox:1, $use}]
		  volumes: [{name: data, $volume}]
	Y
}
create() { kubectl create -f - >/dev/null; }
running() { kubectl wait --for=condition=Ready --timeout=10m "${@/#/pod/}" >/dev/null; }

# delete_all deletes the pods and the volumes, and checks that the cluster and the nodes have nothing left.
delete_all() {
	local n
	kubectl delete statefulset,pod,volumegroupsnapshot --all --wait=false >/dev/null
	await 900 none kubectl get -o name pod,volumegroupsnapshot
	kubectl delete volumesnapshot,pvc --all --wait=false >/dev/null
	await 900 none kubectl get -o name pv,volumeattachment,volumesnapshotcontent
	none dog vdi list -r || fail "the cluster still has volumes"
	for n in $(seq "$NODES"); do
		none on "node$n" sh -c 'grep "/dev/loop\|kubernetes.io.csi" /proc/mounts; find /var/lib/kubelet/plugins/*/devices -type l' ||
			fail "node$n has mounts or devices"
	done
}

# report shows the state after a failure, and removes the loop devices, which would outlive the lab.
report() {
	local n link
	(($? != 0)) || return 0
	set +e
	kubectl get pods,pvc,volumeattachment -A -o wide
	kubectl get events -A --field-selector type=Warning --sort-by .lastTimestamp | tail -n 20
	for n in $(seq "$NODES"); do on "node$n" cp -r /var/log/pods "$LAB/node$n"; done
	for link in "$LAB"/node*/kubelet/plugins/*/devices/r?/*; do
		! grep -qs "/volume/${link##*/}" "/sys/block/$(basename "$(readlink "$link")")/loop/backing_file" || losetup -d "$(readlink "$link")"
	done
	for n in $(seq "$NODES"); do on "node$n" sh -c 'kill -9 $(pgrep -x sheepfs)'; done # else the lab's end may wait for it
}
trap report EXIT
