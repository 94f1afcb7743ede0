#!/bin/bash
# notices.sh prints the licences and notices of all code that any program of a release links, on any system.
# It fails if a module has no licence. notices.txt has the notices that the modules lack.
set -euo pipefail
shopt -s nullglob nocaseglob
cd "$(dirname "$0")/.."
export LC_ALL=C

# linked CGO SYSTEM PROGRAM... prints a line for each package of another module: the module, its folder, and the folder
# of the package.
linked() {
	CGO_ENABLED=$1 GOOS=${2%/*} GOARCH=${2#*/} go list -buildvcs=false -deps \
		-f '{{with .Module}}{{if not .Main}}{{.Path}}@{{.Version}}|{{.Dir}}|{{$.Dir}}{{end}}{{end}}' "${@:3}"
}

all_linked() {
	for system in {linux,darwin}/{amd64,arm64} freebsd/amd64 windows/amd64; do
		linked 0 "$system" ./cmd/coffer ./cmd/coffer-restore || return
	done
	linked 0 js/wasm ./cmd/coffer-restore &&
		linked 1 linux/amd64 ./cmd/coffer-vault &&
		linked 1 linux/arm64 ./cmd/coffer-vault
}

declare -A printed first_title

# notice TITLE FILE prints a file once. For a text that it has printed before, it prints a reference.
notice() {
	[[ -z ${printed[$1]:-} ]] || return 0
	printed[$1]=yes

	local text
	text=$(<"$2")
	printf '\n======== %s\n\n' "$1"
	if [[ -n ${first_title[$text]:-} ]]; then
		echo "The same text as ${first_title[$text]} above."
		return
	fi
	first_title[$text]=$1
	printf '%s\n' "$text"
}

packages=$(all_linked | sort -u)
cat packaging/notices.txt
notice "coffer's LICENSE" LICENSE

# Some distributions remove these files from GOROOT. golang.org/x/sys has the same ones.
for name in LICENSE PATENTS; do
	notice "Go's $name" "$(go list -m -f '{{.Dir}}' golang.org/x/sys)/$name"
done

while IFS='|' read -r module top folder; do
	licences=("$top"/{LICEN[CS]E,COPYING}*)
	if ((${#licences[@]} == 0)); then
		echo "notices.sh: $module has no licence" >&2
		exit 1
	fi

	# Code that a module has copied has its own licence, in its folder or above it.
	while [[ $folder == "$top"* ]]; do
		for file in "$folder"/{LICEN[CS]E*,LICENSES/*,*_LICENSE,COPYING*,NOTICE*,PATENTS*,ATTRI[B]}; do
			if [[ -f $file && $file != *.go ]]; then
				notice "$module${file#"$top"}" "$file"
			fi
		done
		folder=${folder%/*}
	done
done <<<"$packages"
