#!/bin/bash
# build.sh OUT [NAME...] writes packages of the programs NAME to the folder OUT. Without NAME, it
# builds coffer and coffer-vault. The same commit and compiler always give the same bytes, because
# all files get the time of the commit. The vault's image also depends on Debian's current libraries.
# These variables change what it builds:
#   GOOS, GOARCH   the system; default this one
#   FORMATS        default "deb rpm tar.gz image"
#   RESTORE        build coffer-restore for these systems, for example "linux/amd64 windows/amd64"
#   LIBHEIF        "no" leaves out the decoder for HEIC photos
#   VERSION        default the content of packaging/VERSION
#   TOOLS          the folder with the programs nfpm, cyclonedx-gomod and image
set -euo pipefail
cd "$(dirname "$0")/.."
umask 022
export LC_ALL=C TZ=UTC GOFLAGS=-trimpath
GOOS=$(go env GOOS) GOARCH=$(go env GOARCH)
export GOOS GOARCH
host="GOOS=$(go env GOHOSTOS) GOARCH=$(go env GOHOSTARCH)"
out=$(realpath -m "$1")
shift
names=("$@")
((${#names[@]})) || names=(coffer coffer-vault)
tools=$(realpath "${TOOLS:-.cache/bin}")
ADDRESS=$(sed -n 's/^const Address = "\(.*\)"/\1/p' coffer.go)
epoch=$(git log -1 --format=%ct)
VERSION=${VERSION:-$(<packaging/VERSION)}
# dpkg and rpm sort 1.0.0~rc.1 before 1.0.0.
PACKAGE_VERSION=${VERSION//-/\~}
export VERSION PACKAGE_VERSION ADDRESS SOURCE_DATE_EPOCH=$epoch
module=$(go list -m)
stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
mkdir -p "$out"

# GOTOOLCHAIN=local keeps Go from fetching the patch release that go.mod specifies. "make release" insists on that one.
wanted=$(sed -n 's/^toolchain //p' go.mod) actual=$(go env GOVERSION)
if ! printf '%s\n' "$wanted" "$actual" | sort --version-sort --check=quiet; then
	echo "WARNING: these packages are built with $actual, which lacks the security fixes of $wanted." >&2
	echo "Do not distribute them. To use $wanted, run the command again with GOTOOLCHAIN=auto." >&2
fi

progress() { echo "packages: $1"; }

# compile PACKAGE FILE
compile() {
	local flags="-s -w -buildid= -X $module.version=$VERSION -X $module.commitTime=$epoch"
	go build -buildvcs=false -ldflags "$flags" -o "$2" "$1"
}

# program CGO NAME
program() {
	progress "compiling $2 for $GOOS/$GOARCH"
	mkdir -p "$prefix/bin"
	CGO_ENABLED=$1 compile "./cmd/$2" "$prefix/bin/$2$(go env GOEXE)"
}

. packaging/layout.sh

client() {
	program 0 coffer
	# coffer generates its own man pages and completions, so it is also built for the host
	local coffer=$prefix/bin/coffer
	if [[ $host != "GOOS=$GOOS GOARCH=$GOARCH" ]]; then
		coffer=$stage/host
		(export CGO_ENABLED=0 ${host?} && compile ./cmd/coffer "$coffer")
	fi
	client_files "$coffer"
	progress "building the restore programs for backup disks"
	packaging/restore.sh "$prefix/lib/coffer/restore" ${RESTORE:-linux/amd64 darwin/amd64 darwin/arm64 windows/amd64}
}

vault() {
	if [[ $host != *"GOARCH=$GOARCH" ]]; then
		case $GOARCH in
		amd64) export CC=x86_64-linux-gnu-gcc ;;
		arm64) export CC=aarch64-linux-gnu-gcc ;;
		esac
	fi
	program 1 coffer-vault
	vault_files
}

# papers NAME adds the licences, the changelog, the documents, and for each program a list of its Go modules
papers() {
	local doc=share/doc/$1
	file LICENSE "$doc/copyright"
	packaging/notices.sh | text "$doc/LICENCES.txt"
	{
		printf '%s (%s) unstable; urgency=medium\n\n' "$1" "$PACKAGE_VERSION"
		git log -50 --format='  * %s'
		printf '\n -- The coffer authors <coffer@localhost>  %s\n' "$(date -R -d "@$epoch")"
	} | gzip -9n | text "$doc/changelog.gz"
	for f in docs/*.md docs/*/*.md docs/design/decisions/*.md; do file "$f" "$doc/${f#docs/}"; done
	for f in "$prefix"/bin/*; do
		[[ ! -L $f ]] || continue
		"$tools/cyclonedx-gomod" bin -json -noserial -notimestamp -std -version "$VERSION" -output "$prefix/$doc/${f##*/}.cdx.json" "$f" 2>/dev/null
	done
}

# package NAME FORMAT
package() {
	for s in postinst prerm postrm; do hook "$1" "$s" /usr >"$work/$s"; done
	(cd "$work" && "$tools/nfpm" package --config "$OLDPWD/packaging/$1.yaml" --packager "$2" --target "$out/$1_$GOARCH.$2" >/dev/null)
}

# archive NAME writes a tar.gz to unpack in /usr/local, or for Windows a zip with the programs. The
# tar.gz contains no entries for folders, because they would change the owners of existing folders.
archive() {
	if [[ $GOOS == windows ]]; then
		(cd "$root/usr/bin" && zip -qX "$out/$1_windows_$GOARCH.zip" "$1.exe")
		(cd "$root/usr/share/doc/$1" && zip -qX "$out/$1_windows_$GOARCH.zip" LICENCES.txt)
		(cd "$root/usr/lib/coffer" && find restore -type f | sort | zip -qX -@ "$out/$1_windows_$GOARCH.zip")
		return
	fi
	(cd "$root/usr" && find . ! -type d -printf '%P\n' | sort |
		tar --create --format=ustar --owner=0 --group=0 --numeric-owner --no-recursion --files-from=-) |
		gzip -9n >"$out/$1_${GOOS}_$GOARCH.tar.gz"
}

# app writes a zip with coffer.app for macOS. coffer finds the restore programs in ../lib, as on other systems.
app() {
	local contents=$work/coffer.app/Contents
	install -Dm755 -t "$contents/MacOS" packaging/macos/open-page "$root/usr/bin/coffer"
	install -Dm644 -t "$contents/Resources" packaging/macos/coffer.icns "$root/usr/share/doc/coffer/LICENCES.txt"
	sed "s/@VERSION@/${VERSION%%-*}/" packaging/macos/Info.plist >"$contents/Info.plist"
	cp -r "$root/usr/lib" "$contents/"
	find "$contents" -exec touch -d "@$epoch" {} +
	(cd "$work" && find coffer.app -type f | sort | zip -qX -@ "$out/coffer_darwin_$GOARCH.zip")
}

# image NAME writes a container image. That of coffer has no restore programs.
image() {
	local documents=("usr/share/doc/$1/LICENCES.txt")
	mkdir "$work/files"
	if [[ $1 == coffer ]]; then
		documents+=(usr/lib/coffer/restore/specification)
	else
		packaging/libraries.sh "$GOARCH"
		cp -a ".cache/libraries/$GOARCH/." "$work/files"
	fi
	(cd "$root" && cp -r --parents "${documents[@]}" "$work/files")
	NAME=$1 "$tools/image" "$root/usr/bin" "$work/files" "$out/$1_image_$GOARCH.tar"
}

for name in "${names[@]}"; do
	work=$stage/$name root=$stage/$name/root prefix=$stage/$name/root/usr
	mkdir -p "$root"
	formats=${FORMATS:-deb rpm tar.gz image}
	case $name in
	coffer) client ;;
	coffer-vault)
		vault
		formats=${formats/tar.gz/} # it loads the driver of an HSM, so it needs libc
		;;
	*) echo "build.sh: no package $name" >&2 && exit 2 ;;
	esac
	papers "$name"
	find "$root" -exec touch -h -d "@$epoch" {} +
	for format in $formats; do
		progress "writing $name as $format"
		case $GOOS-$format in
		darwin-tar.gz)
			archive "$name"
			app
			;;
		*-tar.gz) archive "$name" ;;
		linux-image) image "$name" ;;
		linux-*) package "$name" "$format" ;;
		esac
	done
done
