#!/bin/bash
# generate.sh writes gobind's code for Java and Objective-C to $OUT. Run it in the root of the repository.
# Like the module of an app in docs/how-to/app-backups.md, $OUT is a module that uses this clone.
set -euo pipefail
clone=$PWD
module=$(go list -m)

rm -rf "$OUT/java" "$OUT/src"
cp tools/gobind/go.mod "$OUT/go.mod"
sort -u go.sum tools/gobind/go.sum >"$OUT/go.sum"

# gobind asks for newer versions of these modules. No go.sum has their checksums, and with them, all of coffer would be
# compiled again.
replacements=$(go list -m -f '-replace={{.Path}}={{.Path}}@{{.Version}}' golang.org/x/{crypto,net,sync,sys,text})

cd "$OUT"
export GOFLAGS="${GOFLAGS:-} -mod=mod"
# shellcheck disable=SC2086
go mod edit -require="$module@v0.0.0" -replace="$module=$clone" $replacements
go list -deps "$module/appbackup/mobile" >/dev/null
go tool gobind -lang=go,java,objc -outdir=. "$module/appbackup/mobile"
