#!/bin/bash
# Runs every fuzz target of the module for a while: fuzz.sh [TIME]
# A target that fails does not keep the others from running.
set -euo pipefail
cd "$(dirname "$0")/.."
time=${1:-10s}
failed=()
for match in $(grep -ro --include='*_test.go' '^func Fuzz[A-Za-z0-9_]*' . | sed 's/:func /:/' | sort); do
	package=$(dirname "${match%:*}") target=${match##*:}
	echo "== $package $target"
	# By default Go spends up to a minute on shrinking each new input, and tries no other meanwhile.
	go test -run '^$' -fuzz "^$target\$" -fuzztime "$time" -fuzzminimizetime 10x "$package" || failed+=("$package:$target")
done
if ((${#failed[@]})); then
	echo "failed: ${failed[*]}" >&2
	exit 1
fi
