# The guide for Kubernetes, run as it is written. The reader's folder is $LAB/reader.

guide=$root/docs/guides/kubernetes.md
mkdir "$LAB/reader"
cd "$LAB/reader"
ln -s "$root"/{bin,cmd} .

commands() { awk '/^```/ { fenced = !fenced } !fenced && sub(/^    /, "")' "$guide"; }
manifests() { sed -n 's/^# \(.*\.yaml\)$/\1/p' "$guide"; }

# manifest NAME prints the block of the guide that begins with "# NAME".
manifest() {
	echo "$1" >>"$LAB/followed"
	sed -n "/^# $1\$/,/^\`\`\`/p" "$guide" | sed '$d'
}
apply() { manifest "$1" | kubectl apply -f -; }

# follow TEXT runs the only command of the guide that has the text. $node and $volume stand for NODE and VOLUME.
follow() {
	local line
	line=$(commands | grep -F -- "$1") && [[ $line != *$'\n'* ]] || fail "the guide has not exactly one command with '$1'"
	echo "$line" >>"$LAB/followed"
	line=${line//NODE/${node:-}}
	eval "${line//VOLUME/${volume:-}}"
}

# unfollowed prints the commands and manifests that have not run. The Makefile has run the first.
unfollowed() { { commands | sed '1{/^make image/d}'; manifests; } | { grep -vxFf "$LAB/followed" || :; }; }

# The lab has no registry, so a push gives the image to each node.
crane() {
	load "$(realpath "$2")"
	on node1 ctr -n k8s.io images ls -q | grep -xF "$3"
}
