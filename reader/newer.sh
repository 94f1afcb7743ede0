#!/bin/bash
# A later release has written something new to a target. coffer must destroy nothing, and must say what it cannot read.
# Damage, in turn, must not look like a later release. "make test-reader" runs this script.
# shellcheck source=lib.sh
. "$(dirname "$0")/lib.sh"

restore_program() {
	"$bin/restore/restore/Linux-$(uname -m)" -from "$target" -paper-key "$key" "$out"
}

# begin makes a new target with one backup.
begin() {
	rm -rf "$files"
	mkdir "$files"
	echo old >"$files/a"
	set_up
}

# newer NOVELTY begins, lets a later release write, and changes a file for the next backup.
newer() {
	begin
	py newer.py "$target" "$key" "$1" >"$work/written"
	xargs -d '\n' sha256sum <"$work/written" >"$work/sums"
	later=$(sed -n 's|.*/snapshots/\(.*\)=|\1|p' "$work/written")
	echo more >"$files/b"
}

# has_restored TEXT checks that a restored file contains a text.
has_restored() {
	grep -rq "$1" "$out" || fail "no restored file contains \"$1\""
	rm -r "$out"
}

# An addition that version 1 may skip stops nothing.
for novelty in control xattr object-kind; do
	newer "$novelty"
	run coffer restore "$files" --to "$out"
	never_says birth
	has_restored "a letter"

	run coffer backup
	run coffer forget --now
	run coffer check --repair --give-up
	run py reader.py restore "$target" "$key" "$out" "$later"
	has_restored "a letter"
	if [[ $novelty == object-kind ]]; then
		run sha256sum --check <(grep /later/ "$work/sums")
	fi
	ok "$novelty: restore, backup, prune and repair work, and keep the backup"
done

for novelty in entry-flag segment-flag snapshot-key {index,node,seal,snapshot,tombstone}-version; do
	newer "$novelty"
	if [[ $novelty == snapshot-key ]]; then
		run py reader.py restore "$target" "$key" "$out" "$later"
	else
		refuses "newer reader" py reader.py restore "$target" "$key" "$out" "$later"
		rm -rf "$out"
		refuses "newer coffer" restore_program
	fi

	if [[ $novelty == tombstone-version ]]; then
		refuses "newer coffer" coffer backup
	else
		run coffer backup
	fi

	refuses "newer coffer" coffer check
	never_says damaged
	refuses "newer coffer" coffer forget --now
	refuses "newer coffer" coffer check --repair --give-up
	refuses "newer coffer" coffer forget --now
	run sha256sum --check "$work/sums"
	ok "$novelty: check, prune and repair ask for a newer coffer, and keep its objects"
done

# The copy of the profile gets the additions only if coffer has accepted and merged them.
newer profile
run coffer backup
for profile in "$target"/repo/*/key{,-2}.json=; do
	run cat "$profile"
	says '"slot"'
	says '"later"'
done
ok "a backup keeps unknown methods and fields of the profile"

newer settings
new_computer
run coffer recover --yes --target "$target" --paper-key "$key"
says "does not know the setting later"
run grep "a letter" "$files/sub/letter"
ok "recover skips unknown settings"

newer target-version
cp -a "$target" "$work/before"
refuses "newer coffer" coffer backup
run diff -r --exclude=.coffer "$work/before" "$target"
ok "a machine writes nothing to a target of version 2"

begin
first=$(newest)
echo more >"$files/b"
run coffer backup
run coffer forget --yes "$first"
py samples.py flip 8 "$target"/repo/*/tombstones/*=
rm -r "$target"/repo/*/parity
rm -r "$HOME/.cache"
refuses damaged coffer check
run coffer check --repair --give-up
run coffer backup
run coffer check
ok "a flipped bit in the version of a tombstone can be repaired"

begin
py samples.py flip -20 "$target"/repo/*/packs/*/*=
rm -r "$target"/repo/*/parity
run restore_program
has_restored old
ok "a flipped bit in the tail of a file loses nothing"

begin
make_download
run restore_program
has_restored old
ok "a downloaded bucket can be restored"
