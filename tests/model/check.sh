#!/bin/bash
# Checks the Spin model of attachments, and that each omitted step gives a counter-example.
# Needs spin and gcc. Exits non-zero if a verdict is not the expected one.
set -u
model=$(cd "$(dirname "$0")" && pwd)/attachments.pml
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir" && cp "$model" . || exit 2
status=0

check() { # VERDICT NAMED OMIT WHAT
	spin -DC=3 -DNAMED="$2" -DOMIT="$3" -a attachments.pml >/dev/null || exit 2
	gcc -w -O1 -DSAFETY -DNOFAIR -DMEMLIM=4000 -o pan pan.c || exit 2
	./pan -n -m100000 -w24 >log
	got=holds
	grep -q 'errors: 0' log || got=fails
	grep -q 'depth too small\|reached -DMEMLIM' log && got=unfinished
	printf '%-10s %9s states  %s\n' $got "$(awk '/states, stored/{print $1}' log)" "$4"
	[ $got = "$1" ] || status=1
}

check holds 1 0 "a client with a token"
check holds 0 0 "a client without one"
check fails 0 1 "an old connection may claim"
check fails 1 2 "the birth is taken when the request is read"
check fails 1 3 "no test at admission"
check fails 1 4 "no drain"
check fails 1 5 "holders do not test the generation"
check fails 0 6 "no wait for older siblings"
check fails 0 7 "inherent: no token, the same gateway, and bytes still in the network"
check fails 1 8 "sanity: all changes can succeed"
exit $status
