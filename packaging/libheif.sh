#!/bin/bash
# libheif.sh OUT writes the HEIC decoder for browsers into the folder OUT, with its licence and the address of its
# source. The files come unchanged from the npm package libheif-js. The script downloads it once with npm, into .cache.
set -euo pipefail
version=1.23.7
sha256=58c805ba246597339c3d2bc11a3d76884d1c6bb0d483dbb996d003204d763d1a
name=libheif-js-$version.tgz

out=$(realpath -m "$1")
cd "$(dirname "$0")/.."
archive=.cache/$name

fail() {
	echo "libheif.sh: $1" >&2
	echo "You can put the npm package $name into .cache yourself. To build without HEIC photos, set LIBHEIF=no." >&2
	exit 1
}

# verified FILE succeeds if FILE is the pinned package.
verified() { [[ -f $1 && $(sha256sum <"$1") == "$sha256 "* ]]; }

if ! verified "$archive"; then
	command -v npm >/dev/null || fail "downloading the HEIC decoder needs npm (Debian package npm)"
	mkdir -p .cache
	work=$(mktemp -d .cache/libheif.XXXXXX)
	trap 'rm -rf "$work"' EXIT
	(cd "$work" && npm pack --loglevel=error --no-update-notifier --ignore-scripts "libheif-js@$version" >/dev/null) ||
		fail "cannot download libheif-js $version"
	verified "$work/$name" || fail "the download of libheif-js $version has the wrong checksum"
	mv "$work/$name" "$archive"
fi

mkdir -p "$out"
for file in libheif.js libheif.wasm LICENSE; do
	tar -xzOf "$archive" "package/libheif-wasm/$file" >"$out/$file"
done
cat >"$out/SOURCE.txt" <<END
libheif.js and libheif.wasm decode HEIC photos in a browser. They contain libheif and libde265, licensed under the GNU
Lesser General Public License, version 3. They are not linked into coffer, and you may replace or remove them.

They are unmodified files from version $version of the npm package libheif-js.

Source code:
  https://github.com/catdad-experiments/libheif-js (version $version; it lists the versions of the other two)
  https://github.com/strukturag/libheif
  https://github.com/strukturag/libde265
END
