#!/bin/bash
# Lets coffer write a target, and checks that reader.py gets the same files out of it. "make test-reader" runs it.
# It needs root, for owners, a device and a disk with exFAT.
# shellcheck source=lib.sh
. "$(dirname "$0")/lib.sh"
[[ $EUID == 0 ]] || fail "try.sh needs root"

# remember LABEL describes the files as they are now.
remember() {
	py samples.py describe "$files" >"$work/$1.txt"
}

restore() {
	rm -rf "$out"
	py reader.py restore "$target" "$key" "$out" "$1"
}

# gives NAME LABEL checks that the backup NAME has the files that were remembered as LABEL.
gives() {
	run restore "$1"
	py samples.py describe "$out" >"$work/restored"
	run diff "$work/$2.txt" "$work/restored"
}

# copy_target continues with a new copy of the target, which may be damaged.
copy_target() {
	target=$work/copy
	rm -rf "$target"
	cp -a "$work/target" "$target"
}

try_backups() {
	py samples.py files "$files"
	set_up
	remember first
	first=$(newest)

	rm -r "$files"/{big,holes,large,noise}
	head -c 100000 /dev/urandom >"$files/other cipher"
	GODEBUG=cpu.aes=off run coffer backup
	remember second
	second=$(newest)

	run py samples.py coverage "$target" "$key"
	gives "$second" second
	ok "both ciphers"
}

try_forgetting() {
	local packs=("$target"/repo/*/packs/*/*"=") undone

	run coffer forget --yes "$first"
	test "$(backups)" = "$second"
	run coffer forget --undo "$first"
	undone=$(backups | grep -v "$second")
	gives "$undone" first
	ok "each kind of file, after forget and forget --undo"

	run coffer forget --yes "$undone"
	run coffer forget --now
	LC_ALL=C refuses "No such file" ls "${packs[@]}"
	gives "$second" second
	ok "prune"
}

try_damage() {
	local target

	copy_target
	rm "$target"/{coffer.json=,repo/*/key*.json=,repo/*/index/*=}
	py samples.py flip -20 "$target"/repo/*/packs/*/*=
	gives "$second" second
	ok "no public files, no index, and damaged tails"

	copy_target
	make_download
	gives "$second" second
	ok "a downloaded bucket"

	py samples.py flip 200 "$(find "$target"/repo/*/packs -type f -size +90k)"
	refuses "does not authenticate" restore "$second"
	ok "a damaged pack is an error"
}

store_objects() {
	local address variables
	address=127.0.0.1:$(py samples.py port)
	run coffer s3 on --yes --listen "$address"
	sed -i '/^\[s3\]$/a no_backup = ["*"]' "$COFFER_CONFIG" # the later backups run without the service
	variables=$(coffer s3 env 2>"$answer")
	eval "$variables"

	"$bin/coffer" service </dev/null >"$work/log" 2>&1 &
	service=$!
	until curl --silent --output /dev/null "http://$address"; do
		kill -0 "$service" || fail "the service has stopped: $(cat "$work/log")"
		sleep 0.1
	done
	run py samples.py objects "http://$address" "$work/objects"
	stop_service
}

try_new_key() {
	echo "new key" >"$files/later"
	run coffer key replace --paper-key "$work/new key"
	run coffer backup
	remember third
	refuses "another key" py reader.py list "$target" "$key"

	key="$work/new key"
	gives "$(newest)" third
	gives "$second" second
	ok "a new key, which also opens the older backups"

	run py reader.py s3 "$target" "$key" "$work/s3"
	run diff -r "$work/objects" "$work/s3"
	ok "all versions of the S3 objects"
}

# coffer prints sheets only if it has a disk that any computer can read.
add_disk() {
	local device status=0
	mkdir "$work/disk"
	truncate -s 300M "$work/image"
	run mkfs.exfat "$work/image"

	device=$(losetup --find --show "$work/image")
	mount.exfat-fuse "$device" "$work/disk" >"$answer" 2>&1 || status=$?
	losetup --detach "$device"
	[[ $status == 0 ]] || fail "cannot mount exFAT"

	run coffer target add "$work/disk"
	run coffer backup
}

try_sheets() {
	local pair number
	printf '\n[heirs]\nowner = "Anna"\npeople = ["Ben", "Clara", "Emma"]\nplace = "In the desk."\n' >>"$COFFER_CONFIG"
	mkdir "$work/sheets"
	run coffer heirs --output "$work/sheets"

	key="$work/two sheets"
	for pair in "1 2" "3 1" "2 3"; do
		for number in $pair; do
			pdftotext -layout "$work/sheets/Sheet $number.pdf" - | grep -oE '\b[0-9]{3} [0-9]{3}\b'
		done >"$key"
		gives "$second" second
	done
	ok "each pair of sheets opens the older key"

	target=$work/disk
	gives "$(newest)" third
	ok "two sheets open the disk with exFAT"
}

try_unreadable_files() {
	target=$work/target
	mkdir -m 0 "$files/closed folder"
	echo secret >"$files/closed file"
	chmod 0 "$files/closed file" "$files/later"
	refuses "permission denied" setpriv --bounding-set -dac_override,-dac_read_search "$bin/coffer" backup

	refuses "this backup is incomplete" restore "$(newest)"
	says "closed file: could not be read"
	says "closed folder: could not be read"
	says "/closed file is missing (unreadable)"
	says "/later is as of 2"
	run cmp "$files/later" "$out/later"
	ok "a file that the backup lacks is an error, and one that it has carried over is dated"
}

try_planted_library() {
	mkdir -p "$work/restore/cbor2"
	cp "$here/reader.py" "$work/restore"
	echo 'raise SystemExit("planted")' >"$work/restore/cbor2/__init__.py"
	refuses "reader.py restore" "${PYTHON:-/usr/bin/python3}" -B "$work/restore/reader.py"
	ok "a library next to the reader is not loaded"
}

py vectors.py
try_planted_library
try_backups
try_forgetting
try_damage
store_objects
try_new_key
add_disk
try_sheets
try_unreadable_files
