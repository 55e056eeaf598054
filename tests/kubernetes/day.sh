#!/bin/bash
# A day of a database on Kubernetes, from helm install to the last deletion. make kubernetes runs it in lab.sh.
# It fails unless it has run each command and each manifest of docs/guides/kubernetes.md.
#
# SIDECARS is a folder with the programs of the Kubernetes CSI project; see docs/CONTRIBUTING.md.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
source "$here/setup.sh"
source "$here/database.sh"

installation() {
	prepare
	image lab.test/postgres:1 "$POSTGRES" /bin/sh
	echo 'storageClass: {fsType: xfs}' >>values.yaml # a mounted ext4 grows only with CAP_SYS_RESOURCE, which a container may lack
	follow '--create-namespace'
	follow 'dog cluster health'
	settled
}

a_database_on_a_claim() {
	apply claim.yaml
	start_database db data
	volume=$(field pvc/data .spec.volumeName) node=$(field pod/db-0 .spec.nodeName)
	bench -i -q
	start_load
}

a_snapshot_a_larger_restore_and_a_clone() {
	local known name
	known=$(transactions db)
	apply snapshot.yaml
	apply clone.yaml
	for name in restored copy; do
		start_database $name $name
		verify $name "$known"
		[[ $name != restored ]] || (($(megabytes $name) > 15000)) || fail "the restored file system has not grown"
		kubectl delete statefulset $name
	done
	kubectl label pvc data copy app=shop
	apply group.yaml
	await 300 is volumegroupsnapshot/shop .status.readyToUse true
}

# The lab has neither DNS nor kube-proxy, so the name of the Service leads to one of its pods.
snapshot-metadata-lister() {
	kubectl -n sheepdog get endpointslice -l kubernetes.io/service-name=sheepdog-metadata \
		-o 'jsonpath={.items[0].endpoints[0].addresses[0]} sheepdog-metadata.sheepdog.svc{"\n"}' >hosts
	unshare -m sh -c 'mount --bind hosts /etc/hosts && exec "$@"' sh "$SIDECARS/snapshot-metadata-lister" -kubeconfig "$KUBECONFIG" "$@"
}

changed_blocks() {
	local changed allocated tuesday=(-n default -s tuesday -service-account-namespace default)
	apply backup.yaml
	await 300 is volumesnapshot/tuesday .status.readyToUse true
	changed=$(follow snapshot-metadata-lister | awk '/VARIABLE/ { sum += $NF } END { print sum + 0 }')
	allocated=$(snapshot-metadata-lister "${tuesday[@]}" -service-account backup | awk '/VARIABLE/ { sum += $NF } END { print sum + 0 }')
	echo "$changed of $allocated bytes have changed"
	((0 < changed && changed < allocated)) || fail "that cannot be"
	! snapshot-metadata-lister "${tuesday[@]}" -service-account default || fail "an account without rights has got an answer"
}

growth_and_other_attributes() {
	follow '"storage"'
	await 400 is pvc/data .status.capacity.storage 30Gi
	(($(megabytes db) > 25000)) || fail "the file system has not grown"
	apply attributes.yaml
	follow volumeAttributesClassName
	await 300 is pvc/data .status.currentVolumeAttributesClassName limited
	has 5000 dog vdi limit "$volume"
	has ssd dog vdi class "$volume"
	await 300 has 'kubelet_volume_stats_used_bytes.*"data"' kubectl get --raw "/api/v1/nodes/$node/proxy/metrics"
}

the_sheep_the_driver_and_the_kubelet_are_killed() {
	on "$node" sh -c 'kill -9 $(pgrep -ox sheep) $(pgrep -f "^sheep-csi node") $(pgrep -x kubelet)'
	await_progress
	kubectl -n sheepdog wait --timeout=10m --for='jsonpath={.status.containerStatuses[0].restartCount}=1' \
		"$(part sheep --field-selector "spec.nodeName=$node")"
	settled
}

the_driver_and_the_sheep_are_upgraded() {
	local n
	for n in $(seq "$NODES"); do on "node$n" ctr -n k8s.io images tag registry.example.com/sheepdog:2.{0,1} >/dev/null; done
	follow 'helm upgrade' >/dev/null
	settled
	await_progress
	stop_load || fail "a client of the database has had an error"
	is pod/db-0 '.status.containerStatuses[0].restartCount' 0 || fail "the database has restarted"
	verify db "$committed"
}

a_raw_volume_on_two_nodes() {
	local n
	apply shared.yaml
	for n in 1 2; do pod "raw$n" "node$n" shared raw; done | create
	running raw1 raw2
	for n in 1 2; do
		kubectl exec "raw$n" -- sh -c "echo from$n | dd of=/data bs=4k conv=sync,fsync status=none"
		has "from$n" kubectl exec "raw$((3 - n))" -- sh -c 'dd if=/data bs=4k count=1 iflag=direct status=none | head -n1'
	done
	kubectl delete pod raw1 raw2
}

an_existing_volume() {
	follow 'dog vdi snapshot'
	follow 'dog vdi clone'
	apply rescue.yaml
	pod rescue node3 rescue raw | create
	running rescue
	has XFSB kubectl exec rescue -- head -c4 /data
	kubectl delete pod/rescue pvc/rescue pv/rescue
	detached() { ! has rescue kubectl get volumeattachment; }
	await 300 detached
	dog vdi delete rescue
	dog vdi delete -s broken "$volume"
}

ext4_with_a_code_and_its_readers_on_two_nodes() {
	local n
	apply fast.yaml
	{ claim site fast; pod author node1 site; } | create
	running author
	kubectl exec author -- sh -c 'grep "/data ext4" /proc/mounts && echo hello >/data/page && sync /data/page'
	claim mirror fast 'accessModes: [ReadOnlyMany], dataSource: {kind: PersistentVolumeClaim, name: site}' | create
	for n in 2 3; do pod "reader$n" "node$n" mirror; done | create
	running reader2 reader3
	for n in 2 3; do has hello kubectl exec "reader$n" -- sh -c '! touch /data/page 2>/dev/null && cat /data/page'; done
	kubectl delete pod author reader2 reader3
}

mistakes_are_named() {
	local mistake
	manifest fast.yaml | sed 's/name: fast/name: typo/; s/ssd/sdd/' | create
	manifest fast.yaml | sed 's/name: fast/name: wide/; s/2:1/4:2/' | create
	{ claim typo typo; claim wide wide; claim many fast 'accessModes: [ReadWriteMany]'; } | create
	for mistake in 'typo:No node has drives of the class sdd' 'wide:needs 6 zones' 'many:needs volumeMode: Block'; do
		await 120 has "${mistake#*:}" kubectl describe pvc "${mistake%%:*}"
	done
	kubectl delete pvc typo wide many
}

moved() { is pod/db-0 '.status.containerStatuses[0].ready' true && ! is pod/db-0 .spec.nodeName "$node"; }

the_node_of_the_database_is_drained() {
	local other=node$((${node#node} % NODES + 1)) maintained="10.0.0.${node#node}:7000"
	follow 'kubectl drain'
	has "$maintained" dog node maintenance || fail "the sheep is not in maintenance"
	! kubectl drain "$other" --pod-selector app.kubernetes.io/component=guard --timeout=3s 2>refusal || fail "two nodes are drained"
	grep -m1 "would violate the pod's disruption budget" refusal
	kubectl uncordon "$other"
	has Pending follow component=guard
	await 900 moved
	verify db "$committed"
	follow 'kubectl uncordon'
	settled
	in_service() { ! has "$maintained" dog node maintenance; }
	await 300 in_service
}

its_next_node_is_lost_while_the_pod_writes_on() {
	node=$(field pod/db-0 .spec.nodeName)
	start_load
	touch "$LAB/$node/hold"
	on "$node" sh -c 'kill -9 $(pgrep -x kubelet)'
	kubectl wait --for=condition=Ready=Unknown --timeout=10m "node/$node"
	await_progress
	follow nodeshutdown
	await 900 moved
	! stop_load || fail "the old database has had no error"
	verify db "$committed"
}

the_node_returns_and_gets_the_database() {
	rm "$LAB/$node/hold"
	kubectl wait --for=condition=Ready --timeout=10m "node/$node"
	follow out-of-service-
	settled
	kubectl patch statefulset db -p "{\"spec\": {\"template\": {\"spec\": {\"nodeSelector\": {\"kubernetes.io/hostname\": \"$node\"}}}}}"
	kubectl rollout status --timeout=15m statefulset/db >/dev/null
	verify db "$committed"
}

uninstall() {
	local n
	follow 'helm uninstall'
	await 900 none kubectl -n sheepdog get pods -o name
	for n in $(seq "$NODES"); do
		none on "node$n" sh -c 'grep /plugins/csi /proc/mounts; pgrep -l ^sheep; :' || fail "node$n has mounts or processes of the chart"
	done
}

a_new_installation_finds_the_volumes() {
	kubectl delete statefulset db
	await 900 none kubectl get -o name volumeattachment
	uninstall
	follow '--create-namespace' >/dev/null
	start_database db data
	verify db "$committed"
}

everything_is_deleted() {
	kubectl -n sheepdog exec ds/sheepdog-sheep -- cat /usr/sbin/sheep >sheep # for the next step
	kubectl -n sheepdog exec ds/sheepdog-sheep -- cat /usr/sbin/dog >dog
	chmod +x sheep dog
	delete_all
	uninstall
}

a_cluster_outside() {
	dog() { SHEEPDOG_CLUSTER_KEY=cluster.key ./dog "$@" -a 10.0.1.1; }
	ip address add 10.0.1.1/32 dev lo
	(umask 077 && openssl rand -base64 33 >cluster.key)
	mkdir store
	./sheep --log=dst=stdout --myaddr=10.0.1.1 --cluster=gossip:10.0.1.1 --cluster-key=cluster.key "$PWD/store" &>"$LAB/outside.log" &
	await 120 dog cluster format -c 1
	manifest outside.yaml >outside.yaml
	follow 'create secret'
	follow outside.yaml >/dev/null
	{ manifest claim.yaml; pod first node1 data; } | create
	running first
	kubectl exec first -- sh -c 'echo hello >/data/page'
	kubectl delete pod first
	pod second node2 data | create
	running second
	has hello kubectl exec second -- cat /data/page
	delete_all
	follow 'helm uninstall'
}

steps=(
	installation
	a_database_on_a_claim
	a_snapshot_a_larger_restore_and_a_clone
	changed_blocks
	growth_and_other_attributes
	the_sheep_the_driver_and_the_kubelet_are_killed
	the_driver_and_the_sheep_are_upgraded
	a_raw_volume_on_two_nodes
	an_existing_volume
	ext4_with_a_code_and_its_readers_on_two_nodes
	mistakes_are_named
	the_node_of_the_database_is_drained
	its_next_node_is_lost_while_the_pod_writes_on
	the_node_returns_and_gets_the_database
	a_new_installation_finds_the_volumes
	everything_is_deleted
	a_cluster_outside
)
for step in "${steps[@]}"; do
	printf '\n== %s (%d s)\n' "${step//_/ }" $SECONDS
	$step
done
none unfollowed || fail "these parts of the guide have not run: $(unfollowed)"
printf '\n== passed (%d s)\n' $SECONDS
