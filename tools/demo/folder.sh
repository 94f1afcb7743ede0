#!/bin/bash
# folder.sh FOLDER backs up FOLDER into a temporary target, and serves the web UI until Ctrl-C. Then it deletes the
# target, the key and the settings. coffer must be in PATH.
#
# Even "Put back" in the web UI must not change FOLDER, so coffer sees it through a read-only mount. If the user may not
# create that mount, coffer sees only a copy.
set -euo pipefail
source "$(dirname "$0")/common.sh"

# read_only FOLDER COMMAND... runs a command for which FOLDER and all mounts below it are read-only.
read_only() {
	local script='mount --rbind "$0" "$0"
		findmnt --list --noheadings --output TARGET | while read -r below; do
			[[ $below/ != "$0"/* ]] || mount -o remount,bind,ro "$below"
		done
		[[ ! -w $0 ]]
		exec "$@"'
	if [[ $EUID == 0 ]]; then
		exec unshare --mount bash -euc "$script" "$@"
	fi
	exec unshare --map-root-user --mount bash -euc "$script" "$1" unshare --map-user=$EUID --map-group="$(id -g)" "${@:2}"
}

folder=${1/#\~\//$HOME/}
[[ -d $folder ]] || fail "$folder is not a folder"
folder=$(realpath -- "$folder")

[[ $temporary/ != "${folder%/}"/* ]] || fail "the target would be inside $folder. Set TMPDIR to a folder outside of it."
create_work_folder
apart+=("HOME=$work/home" "COFFER_CONFIG=$work/home/coffer.toml")
mkdir "$work/home" "$work/target"

guard=(read_only "$folder")
if (read_only "$folder" true) 2>/dev/null; then
	echo "demo: coffer can only read $folder. To get a file back, download it from the web UI."
else
	echo "demo: read-only mounts are not available here, so coffer gets a copy of $folder."
	cp -a --reflink=auto -- "$folder" "$work/home/"
	folder=$work/home/${folder##*/}
	guard=(exec)
fi

echo "demo: creating a key and a target in $work."
("${guard[@]}" "${apart[@]}" coffer setup --yes --folder "$folder" --target "$work/target" \
	--paper-key "$work/paper-key") >"$work/log" 2>&1 || fail "$(<"$work/log")"

"${guard[@]}" "${tethered[@]}" "${apart[@]}" coffer service >"$work/log" 2>&1 &
until "${apart[@]}" coffer web --print >/dev/null 2>&1; do
	kill -0 $! 2>/dev/null || fail "$(<"$work/log")"
	sleep 0.2
done

echo "demo: the first backup is running. You can follow it in the web UI."
offer_links "${apart[@]}" coffer web --print
