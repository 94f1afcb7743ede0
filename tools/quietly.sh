#!/bin/bash
# quietly.sh MESSAGE COMMAND... prints the message and runs the command, whose output it shows only after a failure.
set -euo pipefail
echo "$1"
shift

# An interrupted compiler leaves its temporary files behind, so it gets a folder of its own.
cache=$(realpath "$(dirname "$0")/..")/.cache
mkdir -p "$cache"
work=$(mktemp -d "$cache/tmp.XXXXXX")
trap 'rm -rf "$work"' EXIT
trap 'exit 130' INT

if ! TMPDIR=$work "$@" >"$work/output" 2>&1; then
	cat "$work/output" >&2
	exit 1
fi
