#!/bin/bash
# restore.sh OUT SYSTEM... builds coffer-restore for each SYSTEM, for example linux/amd64, and for
# browsers, as recover.html. coffer copies these programs to disks.
# The variables VERSION and ADDRESS are for "READ ME.txt".
set -euo pipefail
cd "$(dirname "$0")/.."
declare -A names=([linux/amd64]=restore/Linux-x86_64 [linux/arm64]=restore/Linux-aarch64
	[darwin/amd64]=restore/Darwin-x86_64 [darwin/arm64]=restore/Darwin-arm64 [windows/amd64]=restore.exe)
out=$1
shift
mkdir -p "$out"
for f in packaging/restore/*; do
	sed "s|@ADDRESS@|$ADDRESS|; s|@VERSION@|$VERSION|" "$f" >"$out/${f##*/}"
done
build() { CGO_ENABLED=0 GOOS=${1%/*} GOARCH=${1#*/} go build -trimpath -buildvcs=false -ldflags "-s -w -buildid=" -o "$2" ./cmd/coffer-restore; }
for system in "$@"; do
	build "$system" "$out/${names[$system]}"
done
build js/wasm "$out/page.wasm"
gzip -9n <"$out/page.wasm" | base64 -w 0 |
	sed -e "/^@WASM_EXEC@$/ { r $(go env GOROOT)/lib/wasm/wasm_exec.js" -e 'd; }' -e '/^@PROGRAM@$/ { r /dev/stdin' -e 'd; }' packaging/recover.html >"$out/recover.html"
rm "$out/page.wasm"
