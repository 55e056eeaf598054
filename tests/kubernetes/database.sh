# PostgreSQL in a pod, and pgbench outside of Kubernetes, where it survives every node.

pg=/usr/lib/postgresql/15/bin
committed=0 # transactions of which pgbench has had the confirmation

# start_database NAME CLAIM
start_database() {
	kubectl apply -f - <<-Y
		apiVersion: apps/v1
		kind: StatefulSet
		metadata: {name: $1}
		spec:
		  selector: {matchLabels: {database: $1}}
		  template:
		    metadata: {labels: {database: $1}}
		    spec:
		      securityContext: {runAsUser: 999, runAsGroup: 999, fsGroup: 999, fsGroupChangePolicy: OnRootMismatch}
		      containers:
		        - name: postgres
		          image: lab.test/postgres:1
		          args:
		            - -ec
		            - |
		              [ -d /data/pg ] || { $pg/initdb -k /data/pg; echo 'host all all all trust' >>/data/pg/pg_hba.conf; sync /data/pg/pg_hba.conf; }
		              exec $pg/postgres -D /data/pg -h '*' -k /tmp -c jit=off
		          readinessProbe: {exec: {command: [$pg/pg_isready, -h, /tmp]}, timeoutSeconds: 10, periodSeconds: 3}
		          volumeMounts: [{name: data, mountPath: /data}]
		      volumes: [{name: data, persistentVolumeClaim: {claimName: $2}}]
	Y
	kubectl rollout status --timeout=15m "statefulset/$1"
}

# client DATABASE PROGRAM ARGUMENT... becomes a client program.
client() { PGHOST=$(field "pod/$1-0" .status.podIP) PGUSER=postgres exec chroot "$POSTGRES" "$pg/$2" "${@:3}"; }
bench() { (client db pgbench "$@"); }
query() { (client "$1" psql -Atc "$2"); }
transactions() { query "$1" 'select count(*) from pgbench_history'; }
megabytes() { kubectl exec "$1-0" -- df -m --output=size /data | tail -n1; }

start_load() {
	client db pgbench -n -c 2 -R 20 -T 7200 &>"$LAB/pgbench.log" &
	load=$!
	await_progress
}

await_progress() {
	local goal
	goal=$(($(transactions db) + 40))
	reached() { (($(transactions db) >= goal)); }
	await 300 reached
}

# stop_load fails if a client has had an error.
stop_load() {
	local status=0
	kill -ALRM $load 2>/dev/null || : # as the end of its time does
	wait $load || status=$?
	committed=$((committed + $(sed -n 's/^number of transactions actually processed: //p' "$LAB/pgbench.log")))
	return $status
}

# verify DATABASE TRANSACTIONS checks that so many are there, each of them whole, and that all pages are sound.
verify() {
	local found
	found=$(transactions "$1")
	((found >= $2)) || fail "$1 has $found of $2 transactions"
	[[ $(query "$1" 'select (select sum(delta) from pgbench_history) = all (select sum(abalance) from pgbench_accounts
		union select sum(tbalance) from pgbench_tellers union select sum(bbalance) from pgbench_branches)') == t ]] || fail "the sums of $1 differ"
	(client "$1" pg_amcheck --install-missing --heapallindexed postgres)
	echo "$1 has $found transactions of at least $2, and pg_amcheck finds nothing"
}
