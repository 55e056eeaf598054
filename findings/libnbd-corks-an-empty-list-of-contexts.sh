#!/bin/bash
# libnbd sends the last bytes of NBD_OPT_LIST_META_CONTEXT with MSG_MORE if the option has no query.
#
# The flag tells TCP that more follows, but the client now waits for the reply. Linux holds the option
# back for 200 ms. nbdinfo --list sends one such option for each export, so over TCP it lists five
# exports a second, whatever the server does. A server that bounds the time of a handshake cuts it off.
# A UNIX socket ignores the flag: there 5000 exports take two seconds.
#
# Seen with libnbd-bin 1.14.2-1 and nbdkit 1.32.5-1 of Debian 12, amd64:
#
#     last send of the option: "\0\0\0\0", 4, MSG_NOSIGNAL|MSG_MORE
#     next call: recvfrom
#
# The script needs apt-get and dpkg of Debian 12. It installs nothing outside of a temporary folder.
set -euo pipefail

dir=$(mktemp -d)
server=
end() {
	[ -z "$server" ] || kill "$server" 2>/dev/null || true
	rm -rf "$dir"
}
trap end EXIT

mkdir -p "$dir/deb/partial" "$dir/root"
: >"$dir/status"
apt-get install -qq --download-only --no-install-recommends -o Dir::State::status="$dir/status" \
	-o Dir::Cache::archives="$dir/deb" libnbd-bin=1.14.2-1 libnbd0=1.14.2-1 nbdkit=1.32.5-1 strace >"$dir/apt.log" 2>&1 ||
	{ cat "$dir/apt.log" >&2; exit 1; }
for deb in "$dir"/deb/*.deb; do dpkg -x "$deb" "$dir/root"; done
lib=$dir/root/usr/lib/x86_64-linux-gnu bin=$dir/root/usr/bin
run=("$dir/root/lib/x86_64-linux-gnu/ld-linux-x86-64.so.2" --library-path "$lib:$dir/root/lib/x86_64-linux-gnu")

"${run[@]}" "$bin/nbdkit" --foreground --unix "$dir/sock" "$lib/nbdkit/plugins/nbdkit-memory-plugin.so" 1M &
server=$!
for ((i = 0; i < 100; i++)); do
	[ -S "$dir/sock" ] && break
	sleep 0.1
done
"${run[@]}" "$bin/strace" -o "$dir/calls" -e trace=sendto,recvfrom \
	"${run[@]}" "$bin/nbdinfo" --list "nbd+unix:///?socket=$dir/sock" >/dev/null

# Option 9 is LIST_META_CONTEXT; strace prints that byte as \t.
awk '/IHAVEOPT\\0\\0\\0\\t/ { within = 1 }
	within && /^sendto/ { last = $0 }
	within && /^recvfrom/ {
		sub(/^sendto\([0-9]+, /, "", last); sub(/, NULL.*/, "", last)
		print "last send of the option: " last; print "next call: recvfrom"; exit
	}' "$dir/calls" | tee "$dir/output"
diff "$dir/output" - <<'END'
last send of the option: "\0\0\0\0", 4, MSG_NOSIGNAL|MSG_MORE
next call: recvfrom
END
