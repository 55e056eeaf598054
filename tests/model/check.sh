#!/bin/bash
# Checks the Spin models in this folder, and that each omitted step gives a counter-example.
# An argument selects one model. Needs spin and gcc. Exits non-zero if a verdict is not the expected one.
set -u
models=$(cd "$(dirname "$0")" && pwd)
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir" && cp "$models"/*.pml . || exit 2
status=0
only=${1-}

check() { # VERDICT VALUE OMIT WHAT; VALUE is that of the model's parameter
	[ "${only:-$model}" = $model ] || return 0
	spin -DC=3 -D$parameter="$2" -DOMIT="$3" -a $model.pml >/dev/null || exit 2
	gcc -w $options -DSAFETY -DNOFAIR -DMEMLIM=4000 -o pan pan.c || exit 2
	./pan -n -m100000 $search >log
	got=holds
	grep -q 'errors: 0' log || got=fails
	grep -q 'depth too small\|reached -DMEMLIM' log && got=unfinished
	printf '%-10s %9s states  %s\n' $got "$(awk '/states, stored/{print $1}' log)" "$4"
	[ $got = "$1" ] || status=1
}

model=attachments parameter=NAMED options=-O1 search=-w24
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

model=intake parameter=UNUSED options=-O0 search=-w20
check holds 0 0 "the barriers of a connection"
check fails 0 1 "the reader ignores the bytes in the socket"
check fails 0 2 "a barrier does not wake the reader"
check fails 0 3 "a new deadline replaces that of a barrier"
check fails 0 4 "a span does not wait for the one before it"
check fails 0 5 "a barrier looks at the socket itself"
check fails 0 6 "the reader keeps the deadline of a barrier"
check fails 0 7 "sanity: a barrier can be passed beside a later change"

model=plans parameter=RELATED options=-O0 search="-w16 -E" # the model judges its end states itself
check holds 0 0 "plans on unrelated disks"
check holds 1 0 "plans on one family"
check fails 0 1 "one queue for all plans"
check fails 0 2 "no plan gives up"
check fails 0 3 "a committed plan gives up"
check fails 1 4 "plans wait behind a stuck one"
check fails 0 5 "a resumed plan chooses its number anew"
check fails 0 6 "a freeze reserves no number"
check fails 0 7 "no commit before the name is written"
check fails 0 8 "a drain is called off during its plan"
check fails 0 9 "a drain outlasts its plan"
check fails 0 10 "the drain for a claim is called off"
check fails 0 11 "sanity: all plans can succeed"

model=mirror parameter=FORCE options=-O1 search=-w24
check holds 0 0 "orderly switches of a mirror"
check holds 1 0 "forced promotions and resyncs"
check fails 0 1 "a promotion ignores that its site has yielded"
check fails 0 2 "a publication names no head"
check fails 1 3 "a round may start from any point"
check fails 0 4 "nobody looks for changes that were not sent"
check fails 0 5 "sanity: a write can move to the other site"

model=flush parameter=UNUSED options=-O0 search=-w20
check holds 0 0 "flushes that ask only some nodes"
check fails 0 1 "an owner's first flush asks only the holders of its own writes"
check fails 0 2 "the owner does not look at its lease"
check fails 0 3 "a former holder is left out"
check fails 0 4 "a restarted holder is left out"
check fails 0 5 "all holders share one round"
check fails 0 6 "sanity: a flush can leave a node out"
check fails 0 7 "sanity: a holder can learn that a write is flushed"

model=lineage parameter=UNUSED options=-O1 search=-w20
check holds 0 0 "stores that are set back"
check fails 0 1 "no marks"
check fails 0 2 "no comparison of lineages"
check fails 0 3 "a renewed store keeps its epochs"
check fails 0 4 "sanity: a store can be renewed"

model=versions parameter=UNUSED options=-O1 search=-w22
check holds 0 0 "a store that is set back by a few writes"
check fails 0 1 "no versions"
check fails 0 2 "a version is the highest number"
check fails 0 3 "writes are answered in any order"
check fails 0 4 "a version is recorded before the sync"
check fails 0 5 "the write that closes a gap stays deferred"
check fails 0 6 "a failed write leaves a gap"
check fails 0 7 "a flush records no version"
check fails 0 8 "sanity: the store can lack a write"

model=orderly parameter=UNUSED options=-O0 search=-w20
check holds 0 0 "orderly departures"
check fails 0 1 "the death of a gateway counts as one"
check fails 0 2 "the crash of a holder counts as one"
check fails 0 3 "no write is repeated in the next epoch"
check fails 0 4 "sanity: a copy can be verified by its write epoch"

model=paths parameter=UNUSED options=-O0 search="-w20 -E" # a path that is given up waits for ever
check holds 0 0 "the paths of an NVMe host"
check fails 0 1 "no round trip after the claim"
check fails 0 2 "the round trip comes before the claim"
check fails 0 3 "a claim fences nothing"
check fails 0 4 "sanity: a host can change its path"

model=reservations parameter=UNUSED options=-O0 search="-w20 -E" # its processes never end
check holds 0 0 "the preemption of an NVMe host"
check fails 0 1 "a gateway answers from a record that is not fenced"
check fails 0 2 "no wait for the drain"
check fails 0 3 "the owner ignores the index of a write"
check fails 0 4 "the record is read before the index"
check fails 0 5 "sanity: a write can land after the record has changed"

model=patch parameter=UNUSED options=-O0 search=-w20
check holds 0 0 "a patch in place"
check fails 0 1 "the write epoch is raised before the blocks are durable"
check fails 0 2 "a history that has begun too late is believed"
check fails 0 3 "the history is used after a crash"
check fails 0 4 "no dirty ranges"
check fails 0 5 "sanity: a patch can skip a block"
exit $status
