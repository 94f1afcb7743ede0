# The beginning of each restore test. The script of a server follows. It loads the dump on standard input into an empty
# server, and prints the number of tables, or "refused:" and the error.
# $1 is the necessary space in KiB. $2 lists the libraries that PostgreSQL loads when it starts.
set -eu
stop() { :; }
refused() { echo "refused: $(grep -a 'ERROR' errors | tail -1 | cut -c-300)"; exit; }
d=$(mktemp -d /var/tmp/coffer.XXXXXX)
trap 'stop >/dev/null 2>&1 || :; rm -rf "$d"' EXIT
trap 'exit 1' HUP INT PIPE TERM
cd "$d"
export TMPDIR="$d" # /tmp may be in memory
[ "$(df -Pk . 2>/dev/null | awk 'NR == 2 { print $4 }')" -gt "$1" ] || { echo "/var/tmp needs three times the size of the dump" >&2; exit 1; }
