#!/bin/bash
# Gives the Go module another path, in go.mod, in imports, and wherever else a package is
# named: set-module.sh PATH
set -euo pipefail
cd "$(dirname "$0")/../.."
new=${1:-}
[[ $new =~ ^[a-z0-9][A-Za-z0-9._~/-]*[A-Za-z0-9]$ ]] || {
	echo "'$new' is no module path. An example: make module MODULE=example.org/you/sheepdog" >&2
	exit 64
}
old=$(sed -n 's/^module //p' go.mod)
old=${old//./\\.}
folders=$(printf '%s|' */ | tr -d /)

# A package's path is the module's and a folder of the tree. A slash before it would make
# it a directory, such as /run/sheepdog/nbd.sock.
grep -rlZ --include='*.go' --include='*.md' --include='*.sh' --include=go.mod --include=Makefile -e "$old" . |
	xargs -0 sed -i -E \
		-e "s#(^|[^[:alnum:]/._-])$old/(${folders%|})([/\"\` ]|\.[a-z]+=|$)#\1$new/\2\3#g" \
		-e "s#(require|replace) $old #\1 $new #g" \
		-e "s#^(module |const module = \")$old(\"?)\$#\1$new\2#"
gofmt -w .
