# shellcheck shell=bash
# The common part of try.sh and newer.sh. They test the programs that "make" has built in bin, or those in $BIN.
# Everything happens in a temporary folder. Each unexpected result ends the script with a status other than 0.
set -Eeuo pipefail
shopt -s failglob inherit_errexit

here=$(cd "$(dirname "$0")" && pwd)
bin=$(cd "${BIN:-$here/../bin}" && pwd)
work=$(mktemp -d)
files=$work/files
target=$work/target
key=$work/key
out=$work/out
answer=$work/answer
service=

unset "${!XDG_@}" "${!AWS_@}" "${!COFFER_@}" "${!DBUS_@}" STATE_DIRECTORY CACHE_DIRECTORY
export COFFER_NO_SYSTEMD=1 no_proxy=127.0.0.1

clean_up() {
	stop_service || true
	if mountpoint -q "$work/disk"; then
		umount --lazy "$work/disk"
	fi
	rm -rf --one-file-system "$work"
}
trap clean_up EXIT
trap 'fail "line $LINENO: $BASH_COMMAND"' ERR

stop_service() {
	if [[ $service ]]; then
		kill "$service"
		wait "$service"
		service=
	fi
}

# fail REASON ends the script, and shows the last answer.
fail() {
	echo "FAULT  $*" >&2
	if [[ -e $answer ]]; then
		tail -n 20 "$answer" >&2
	fi
	exit 1
}

ok() {
	echo "ok     $*"
}

coffer() {
	"$bin/coffer" "$@"
}

# py SCRIPT ARGUMENT... runs a script of this folder with Debian's Python, which sees Debian's libraries.
py() {
	"${PYTHON:-/usr/bin/python3}" -B "$here/$1" "${@:2}"
}

# run COMMAND... runs a command that must succeed. Its output becomes the answer.
run() {
	"$@" </dev/null >"$answer" 2>&1 || fail "status $?: $*"
}

# says TEXT checks that the last answer contains a text.
says() {
	grep -qF -- "$1" "$answer" || fail "the answer lacks \"$1\""
}

# never_says TEXT checks that the last answer does not contain a text.
never_says() {
	if grep -qF -- "$1" "$answer"; then
		fail "the answer contains \"$1\""
	fi
}

# refuses TEXT COMMAND... runs a command that must fail, and give this reason.
refuses() {
	if "${@:2}" </dev/null >"$answer" 2>&1; then
		fail "status 0: ${*:2}"
	fi
	says "$1"
}

# new_computer continues with an empty home folder, and without settings.
new_computer() {
	HOME=$(mktemp -d -p "$work")
	export XDG_RUNTIME_DIR=$HOME/run COFFER_CONFIG=$HOME/.config/coffer/coffer.toml
	mkdir -m 700 "$XDG_RUNTIME_DIR"
}

# set_up lets a new computer make the first backup of $files at a new $target, with a new $key.
set_up() {
	new_computer
	rm -rf "$target" "$key" "$out"
	mkdir "$target"
	run coffer setup --yes --folder "$files" --target "$target" --paper-key "$key"
	run coffer backup
}

# backups prints the names of all backups, the newest last.
backups() {
	run py reader.py list "$target" "$key"
	grep -oE '^[0-9a-f]{32}' "$answer"
}

newest() {
	backups | tail -n 1
}

# make_download gives $target the form of a bucket that was downloaded. Its objects must have no metadata.
make_download() {
	local file
	rm -r "$target/.coffer"
	find "$target" -name '*=' | while read -r file; do
		head -c -40 "$file" >"${file%=}"
		rm "$file"
	done
	test -f "$target/coffer.json"
}
