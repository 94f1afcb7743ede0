#!/bin/bash
# axe.sh OUT writes axe.min.js into the folder OUT. Tests run it in a browser, to find barriers for people with
# disabilities. It comes from the npm package axe-core. The script downloads that once with npm, into .cache.
set -euo pipefail
version=4.14.1
sha256=e6b0ce02b84d892e2e33e403485e7f3d6c29e2be6df65daf44d89ba564139745
name=axe-core-$version.tgz

out=$(realpath -m "$1")
cd "$(dirname "$0")/.."

# verified FILE succeeds if FILE is the pinned package.
verified() { [[ -f $1 && $(sha256sum <"$1") == "$sha256 "* ]]; }

if ! verified ".cache/$name"; then
	if ! command -v npm >/dev/null; then
		echo "axe.sh: downloading axe-core needs npm (Debian package npm)" >&2
		exit 1
	fi
	mkdir -p .cache
	work=$(mktemp -d .cache/axe.XXXXXX)
	trap 'rm -rf "$work"' EXIT

	(cd "$work" && npm pack --loglevel=error --ignore-scripts "axe-core@$version" >/dev/null)
	if ! verified "$work/$name"; then
		echo "axe.sh: the download of axe-core $version has the wrong checksum" >&2
		exit 1
	fi
	mv "$work/$name" ".cache/$name"
fi

# The tests of another package may read the file right now, so it is replaced in one step.
mkdir -p "$out"
tar -xzOf ".cache/$name" package/axe.min.js >"$out/axe.min.js.new"
mv "$out/axe.min.js.new" "$out/axe.min.js"
