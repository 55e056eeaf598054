#!/bin/bash
# Runs a command beside a real Kubernetes, in name spaces of its own: no image registry, no Docker, no KVM.
#
#   lab.sh DIR COMMAND...
#
# The first run fetches Kubernetes from conda-forge and containerd from Debian into DIR. It needs root,
# micromamba, the apt-get of Debian 12, openssl and iproute2. NODES is the number of nodes (3).
#
# COMMAND finds kubectl, helm, $KUBECONFIG and $LAB, the folder of this run and its logs. KEEP=1 keeps that.
# It has no network but the lab's. $POSTGRES is a root file system with PostgreSQL.
# A bash script also has these functions:
#   on NODE COMMAND...           runs it as a process of that node: node1, node2, ...
#   load FILE                    gives an image to each node
#   image NAME FOLDER PROGRAM    makes an image of a folder, and loads it
#   await SECONDS COMMAND...     repeats it until it succeeds
#   controller_manager OPTION... starts kube-controller-manager, or starts it anew
#
# Node N has the address 10.0.0.N. There is no kube-proxy and no DNS. The nodes share one kernel and
# one /dev, so the loop devices that COMMAND leaves outlive the run.
set -euo pipefail
mkdir -p "${1:?usage: lab.sh DIR COMMAND...}"
dir=$(realpath "$1") self=$(realpath "$0")
shift
export NODES=${NODES:-3} PATH=$dir/bin:$dir/k8s/bin:$dir/deb/usr/bin:$dir/deb/usr/sbin:$PATH
cannot() { echo "COULD NOT RUN: $*" >&2; exit 2; }

await() {
	local end=$((SECONDS + $1))
	shift
	until "$@" >/dev/null 2>&1; do
		((SECONDS < end)) || { echo "gave up waiting for: $*" >&2; return 1; }
		sleep 1
	done
}
on() { nsenter -t "$(pgrep -P "$(<"$LAB/$1/pid")")" -m -n -p -u -C -w/ "${@:2}"; }
load() {
	local n
	for n in $(seq "$NODES"); do on "node$n" ctr -n k8s.io images import "$1" >/dev/null; done
}
image() {
	local file=$LAB/../images/${1//\//_}.tar # later runs use it again
	if [[ ! -e $file || $(find "$2" -type f -newer "$file" -print -quit) ]]; then
		tar -C "$2" -cf "$LAB/layer.tar" .
		image-tool "$1" "$(dpkg --print-architecture)" "$LAB/layer.tar" "$LAB/image.tar" "$3"
		install -D "$LAB/image.tar" "$file"
	fi
	load "$file"
}
controller_manager() {
	[[ ! -e $LAB/controller-manager.pid ]] || kill -9 "$(<"$LAB/controller-manager.pid")"
	kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 --root-ca-file "$LAB/cert.pem" \
		--service-account-private-key-file "$LAB/key.pem" "$@" &>>"$LAB/controller-manager.log" &
	echo $! >"$LAB/controller-manager.pid"
	disown
}
export -f await on load image controller_manager

fetch() {
	local packaging=${self%/*}/../../cmd/packaging
	go -C "$packaging/image" build -o "$dir/bin/image-tool"
	export POSTGRES=$dir/postgres
	if [[ ! -e $POSTGRES/etc/passwd ]]; then
		WITHOUT='libllvm*' "$packaging/rootfs.sh" "$POSTGRES" coreutils dash tzdata postgresql-{,client-}15
		echo postgres:x:999:999::/tmp:/bin/sh >"$POSTGRES/etc/passwd"
	fi
	[[ -x $dir/k8s/bin/kubelet ]] || micromamba create -y -q -p "$dir/k8s" -c conda-forge \
		kubernetes-{server,node,client}=1.34.3 kubernetes-helm=4.2.0 >&2 || cannot "no Kubernetes from conda-forge"
	[[ ! -x $dir/deb/usr/bin/etcd ]] || return 0
	mkdir -p "$dir/deb"
	(cd "$dir/deb" && apt-get -qq -o APT::Sandbox::User=root download containerd runc containernetworking-plugins \
		busybox-static etcd-server && for p in *.deb; do dpkg -x "$p" . && rm "$p"; done) || cannot "no packages from Debian"
}

# Process 1 of a node, with mounts, a network, processes, a host name and a cgroup root of its own.
node() {
	local name=node$1 d=$LAB/node$1 setting
	hostname "$name"
	await 120 ip link set eth0 up
	ip link set lo up
	ip address add "10.0.0.$1/24" dev eth0
	ip route add default via 10.0.0.254
	for p in /run /var/lib /var/log; do mount -t tmpfs -o size=3g tmpfs $p; done
	mkdir -p /var/lib/kubelet "$d"/{kubelet,cni}
	mount --bind "$d/kubelet" /var/lib/kubelet
	umount /sys/fs/cgroup && mount -t cgroup2 cgroup2 /sys/fs/cgroup
	# The kubelet wants these settings, which belong to the whole machine. It is shown files instead.
	for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
		kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
		echo "${setting#*=}" >"$d/$(basename "${setting%=*}")"
		mount --bind "$d/$(basename "${setting%=*}")" "/proc/sys/${setting%=*}"
	done
	mount --make-rshared / # for mountPropagation: Bidirectional
	echo '{"cniVersion":"0.4.0","name":"lab","plugins":[{"type":"ptp","ipam":{"type":"host-local",
		"subnet":"10.244.'"$1"'.0/24","routes":[{"dst":"0.0.0.0/0"}]}}]}' >"$d/cni/lab.conflist"
	cat >"$d/containerd.toml" <<-T
		version = 2
		root = "$d/containerd"
		disabled_plugins = ["io.containerd.internal.v1.opt"]
		[plugins."io.containerd.grpc.v1.cri"]
		sandbox_image = "lab.test/pause:1"
		disable_cgroup = true
		disable_apparmor = true
		restrict_oom_score_adj = true
		cni = { bin_dir = "$dir/deb/usr/lib/cni", conf_dir = "$d/cni" }
	T
	cat >"$d/kubelet.yaml" <<-Y
		apiVersion: kubelet.config.k8s.io/v1beta1
		kind: KubeletConfiguration
		healthzPort: 0
		authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
		authorization: {mode: AlwaysAllow}
		cgroupsPerQOS: false
		enforceNodeAllocatable: []
		protectKernelDefaults: true
		oomScoreAdj: 0
		failSwapOn: false
		makeIPTablesUtilChains: false
		imageGCHighThresholdPercent: 100
		evictionHard: {nodefs.available: 1Mi}
		volumePluginDir: /var/lib/kubelet/flex
		resolvConf: ""
	Y
	containerd -c "$d/containerd.toml" &>"$d/containerd.log" &
	await 120 test -e "$LAB/go"
	while :; do # started again if a test ends it, unless the file "hold" is there
		[[ -e $d/hold ]] || kubelet --config "$d/kubelet.yaml" --kubeconfig "$KUBECONFIG" --node-ip "10.0.0.$1" -v2 &>>"$d/kubelet.log" || :
		sleep 1
	done
}

# Process 1 of the lab.
cluster() {
	local token n here=$PWD
	cd "$LAB"
	mount --bind "$CGROUP" cgroup && umount -R /sys/fs/cgroup && mount --move cgroup /sys/fs/cgroup
	# The API server listens at the address of its Service, so pods reach it without kube-proxy.
	ip link set lo up && ip address add 10.96.0.1/32 dev lo
	ip link add lab type bridge && ip address add 10.0.0.254/24 dev lab && ip link set lab up
	echo 1 >/proc/sys/net/ipv4/ip_forward
	openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=lab \
		-addext subjectAltName=IP:10.96.0.1 -keyout key.pem -out cert.pem 2>/dev/null
	token=$(openssl rand -hex 16)
	echo "$token,admin,admin,system:masters" >tokens
	export KUBECONFIG=$LAB/kubeconfig KUBECACHEDIR=$LAB/cache
	cat >kubeconfig <<-Y
		{apiVersion: v1, kind: Config, current-context: lab, contexts: [{name: lab, context: {cluster: lab, user: admin}}],
		clusters: [{name: lab, cluster: {server: "https://10.96.0.1", certificate-authority: $LAB/cert.pem}}],
		users: [{name: admin, user: {token: "$token"}}]}
	Y
	sed -i '1i ---' kubeconfig
	mkdir etcd && mount -t tmpfs -o mode=700 tmpfs etcd
	etcd --data-dir etcd &>etcd.log &
	kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address 10.96.0.1 --advertise-address 10.96.0.1 --secure-port 443 \
		--tls-cert-file cert.pem --tls-private-key-file key.pem --token-auth-file tokens --authorization-mode RBAC \
		--service-account-key-file cert.pem --service-account-signing-key-file key.pem --service-account-issuer https://10.96.0.1 \
		--service-cluster-ip-range 10.96.0.0/24 --endpoint-reconciler-type none --allow-privileged \
		--kubelet-preferred-address-types InternalIP &>apiserver.log &
	for n in $(seq "$NODES"); do
		mkdir "node$n" "/sys/fs/cgroup/node$n"
		(echo "$BASHPID" >"/sys/fs/cgroup/node$n/cgroup.procs" && STAGE=node exec unshare -mnpuC --fork --kill-child --mount-proc "$self" "$dir" "$n") &>"node$n/init.log" &
		echo $! >"node$n/pid"
		await 120 pgrep -P $! -f "$self"
		ip link add "node$n" type veth peer name eth0 netns $!
		ip link set "node$n" master lab up
		ip route add "10.244.$n.0/24" via "10.0.0.$n"
	done
	for n in $(seq "$NODES"); do await 120 on "node$n" test -S /run/containerd/containerd.sock; done
	mkdir -p busybox/{bin,tmp}
	cp "$dir/deb/bin/busybox" busybox/bin
	for n in $(busybox/bin/busybox --list); do [[ $n = busybox ]] || ln -s busybox "busybox/bin/$n"; done
	printf '#!/bin/sh\ntrap exit TERM\nwhile :; do sleep 9999 & wait; done\n' >busybox/bin/pause && chmod +x busybox/bin/pause
	image lab.test/pause:1 busybox /bin/pause
	image lab.test/busybox:1 busybox /bin/pause
	touch go
	await 300 kubectl get --raw /readyz || { tail apiserver.log; cannot "no API server"; }
	controller_manager
	kube-scheduler --kubeconfig kubeconfig --leader-elect=false --secure-port 0 &>scheduler.log &
	for n in $(seq "$NODES"); do
		await 200 kubectl wait --for=condition=Ready "node/node$n" --timeout=20s || { tail "node$n/kubelet.log"; cannot "no node$n"; }
	done
	await 200 kubectl get serviceaccount default
	echo "lab: $NODES nodes ready after $SECONDS s" >&2
	cd "$here"
	"$@"
}

case ${STAGE:-} in
node) unset STAGE; node "$1" ;;
cluster) unset STAGE; cluster "$@" ;;
*)
	((EUID == 0)) || cannot "needs root"
	fetch
	LAB=$(mktemp -d -p "$dir" run.XXXX)
	mkdir "$LAB/cgroup"
	CGROUP=$(findmnt -nt cgroup2 -o TARGET | head -1)$(sed -n 's/^0:://p' /proc/self/cgroup)/lab-$$
	mkdir "$CGROUP" || cannot "needs a cgroup2 tree (it may be without controllers)"
	trap 'await 20 find "$CGROUP" -depth -type d -delete; [[ ${KEEP:-} ]] || rm -rf "$LAB"' EXIT
	trap 'kill -9 $!' TERM INT
	export LAB CGROUP
	STAGE=cluster unshare -mnp --fork --kill-child --mount-proc "$self" "$dir" "$@" &
	wait $!
	;;
esac
