# What tour.sh and folder.sh share: a temporary folder, and background programs that end with the script.

fail() {
	echo "demo: $1" >&2
	exit 1
}

[[ $(uname) == Linux ]] || fail "this demo needs Linux"

# /tmp is often in memory, and a backup may be large.
temporary=$(realpath -- "${TMPDIR:-/var/tmp}")

# This environment hides the user's own coffer, desktop and systemd.
apart=(env -i "PATH=$PATH" LANG=C.UTF-8 "TERM=${TERM:-dumb}" COFFER_NO_SYSTEMD=1)

# A program that is started with this prefix ends even if the script is killed.
tethered=(setpriv --pdeathsig KILL)

# create_work_folder sets $work to a folder that lasts until the script ends.
create_work_folder() {
	work=
	trap finish EXIT
	# If Ctrl-C comes while bash is starting a pipeline, the trap's first command returns that pipeline's status.
	trap 'echo || true; exit 0' INT
	trap 'exit 1' TERM HUP QUIT PIPE
	work=$(mktemp -d "$temporary/coffer-demo-XXXXXX")
}

finish() {
	trap '' INT TERM HUP QUIT PIPE
	# shellcheck disable=SC2046
	crash $(jobs -p)
	[[ $work ]] || return 0
	chmod -R u+rwX "$work"
	rm -rf "$work"
	echo "demo: all its programs have stopped, and its files and keys have been deleted." 2>/dev/null || true
}

# crash PID... kills background programs, without the shell's notice about each.
crash() {
	{
		kill -KILL "$@" || true
		wait "$@" || true
	} 2>/dev/null
}

# offer_links COMMAND... prints the link to the web UI that the command prints, and another one for each Enter. It does
# not return.
offer_links() {
	while true; do
		echo
		"$@"
		echo "demo: this single-use link opens the web UI. Press Enter for a new one, or Ctrl-C to end the demo."
		read -r || break
	done
	wait
	fail "its programs have ended unexpectedly"
}
