#!/bin/bash
# release.sh OUT [KEY] builds all files of a release in the new folder OUT, and signs their
# checksums with the SSH key KEY. docs/RELEASING.md lists the steps of a release.
# To test this script with another key, set SIGNERS to a file in the format of packaging/signers.
set -euo pipefail
fail() {
	echo "release.sh: $*" >&2
	exit 1
}
out=$(realpath -m "$1") key=${2:+$(realpath "$2")} testing=${SIGNERS:+yes}
signers=$(realpath "${SIGNERS:-$(dirname "$0")/signers}")
cd "$(dirname "$0")/.."
[[ ! -e $out ]] || fail "$out exists; remove it first"
if [[ -n $key ]]; then # find mistakes before the long build
	[[ -n $testing ]] || ! grep -qx 'const Address = ""' coffer.go ||
		fail "the project has no home; see docs/RELEASING.md"
	trial=$(mktemp)
	trap 'rm -f "$trial"' EXIT
	ssh-keygen -q -Y sign -n file -f "$key" <coffer.go >"$trial"
	ssh-keygen -q -Y verify -n file -f "$signers" -I coffer -s "$trial" <coffer.go >/dev/null ||
		fail "users could not verify this key; add its public key to $signers"
fi
[[ -z $(git status --porcelain) ]] || echo "release.sh: warning: some changes are not committed" >&2
for system in ${SYSTEMS:-linux/amd64 linux/arm64 darwin/amd64 darwin/arm64 freebsd/amd64 windows/amd64}; do
	echo "release: $system"
	names=(coffer)
	[[ $system != linux/* ]] || names+=(coffer-vault)
	GOOS=${system%/*} GOARCH=${system#*/} packaging/build.sh "$out" "${names[@]}"
done
cd "$out"
sha256sum -- * >SHA256SUMS
if [[ -z $key ]]; then
	echo "release: not signed; to sign: make release KEY=FILE"
	exit
fi
ssh-keygen -q -Y sign -n file -f "$key" SHA256SUMS
