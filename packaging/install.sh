#!/bin/bash
# install.sh install BIN installs the programs that "make" has built in the folder BIN, with the same units, manual pages and
# completions as the packages. install.sh uninstall removes them, and keeps all settings, keys and backups.
# The files go below $DESTDIR$PREFIX. With DESTDIR, the running system is left alone.
set -euo pipefail
cd "$(dirname "$0")/.."
umask 022
export LC_ALL=C
GOOS=linux
. packaging/layout.sh

fail() {
	echo "$command: $1" >&2
	exit 1
}

command=$1
PREFIX=${PREFIX:-/usr/local}
PREFIX=${PREFIX/#\~/$HOME}
PREFIX=${PREFIX%/}
# Units and desktop entries contain the path, and each has its own rules for quoting.
[[ $PREFIX =~ ^(/[[:alnum:]._+-]+)+$ ]] || fail "PREFIX must be an absolute path of letters, digits and ._+-, not '$PREFIX'"
DESTDIR=${DESTDIR:-}
destination=${DESTDIR/#\~/$HOME}$PREFIX
manifest=lib/coffer/installed-files

# run_hook SCRIPT ARG... runs a script of the packages, which tells systemd about the change.
run_hook() {
	local name
	[[ -z $DESTDIR && $EUID == 0 ]] && is_standard_prefix || return 0
	for name in coffer coffer-vault; do
		sh -c "$(hook "$name" "$1" "$PREFIX")" "$@"
	done
}

# tell_own_service VERB runs systemctl on the service of a user who has installed coffer for themselves alone.
tell_own_service() {
	[[ -z $DESTDIR && $PREFIX == "$HOME/.local" && -S ${XDG_RUNTIME_DIR:-}/systemd/private ]] || return 0
	systemctl --user daemon-reload
	systemctl --user "$1" coffer.service
}

# systemd looks for the units of system services only in these prefixes.
is_standard_prefix() { [[ $PREFIX == /usr || $PREFIX == /usr/local ]]; }

# stage BIN puts all files into $prefix.
stage() {
	mkdir -p "$prefix"/{bin,lib/coffer}
	cp "$1"/{coffer,coffer-vault} "$prefix/bin"
	cp -R "$1/restore" "$prefix/lib/coffer"
	client_files "$1/coffer"
	vault_files
	file LICENSE share/doc/coffer/copyright

	# zsh looks in vendor-completions only below /usr.
	[[ $PREFIX == /usr ]] || mv "$prefix"/share/zsh/{vendor-completions,site-functions}

	# In share, systemd finds a user's units also below ~/.local.
	mkdir "$prefix/share/systemd"
	mv "$prefix/lib/systemd/user" "$prefix/share/systemd"
	sed -Ei "s#^(ExecStart|Exec)=(/usr/bin/)?coffer#\1=$PREFIX/bin/coffer#; s#^ExecPaths=.*#& $PREFIX/bin#" \
		"$prefix"/{lib/systemd/system,share/systemd/user}/*.service "$prefix/share/applications/coffer.desktop"
}

# remove deletes the installed files that standard input lists, and the folders of coffer that they leave empty.
remove() {
	local f
	while IFS= read -r f; do
		rm -f "$destination/$f"
		while f=$(dirname "$f") && [[ $f == */coffer* && -d $destination/$f && -z $(ls -A "$destination/$f") ]]; do
			rmdir "$destination/$f"
		done
	done
}

install_files() {
	local previous f mode
	mkdir -p "$destination" 2>/dev/null && [[ -w $destination ]] ||
		fail "cannot write to $destination. Type 'sudo make install', or 'make install PREFIX=~/.local' for yourself alone."

	prefix=$(mktemp -d)
	trap 'rm -rf "$prefix"' EXIT
	stage "$1"
	touch "$prefix/$manifest"
	(cd "$prefix" && find . ! -type d | cut -c3- | sort) >"$prefix/$manifest"

	# Each file is replaced by a rename, because the old program may be running.
	previous=$(cat "$destination/$manifest" 2>/dev/null || true)
	while IFS= read -r f; do
		mkdir -p "$(dirname "$destination/$f")"
		cp -P "$prefix/$f" "$destination/$f.new"
		if [[ ! -L $prefix/$f ]]; then
			[[ -x $prefix/$f ]] && mode=755 || mode=644
			chmod $mode "$destination/$f.new"
		fi
		mv -f "$destination/$f.new" "$destination/$f"
	done <"$prefix/$manifest"
	[[ -z $previous ]] || sort <<<"$previous" | comm -23 - "$prefix/$manifest" | remove

	echo "install: coffer $(<packaging/VERSION) is in $destination."
	run_hook postinst configure "${previous:+upgrade}"
	tell_own_service try-restart
	if [[ -z $DESTDIR && $PREFIX != "$HOME/.local" ]] && ! is_standard_prefix; then
		cat <<-END
			install: systemd does not look in $PREFIX. Before 'coffer setup' or 'coffer-vault up', type:
			  sudo systemctl link $PREFIX/lib/systemd/system/coffer*.service
			  sudo systemctl --global link $PREFIX/share/systemd/user/coffer*.service
			  sudo systemd-sysusers $PREFIX/lib/sysusers.d/coffer-vault.conf
		END
	fi
}

uninstall_files() {
	local files
	files=$(cat "$destination/$manifest" 2>/dev/null) || fail "'make install' has installed nothing in $destination"
	[[ -w $destination ]] || fail "cannot write to $destination. Type 'sudo make uninstall'."
	run_hook prerm remove
	tell_own_service stop
	remove <<<"$files"
	run_hook postrm remove
	echo "uninstall: coffer is removed from $destination. Its settings, keys and backups remain."
}

"${command}_files" "${@:2}"
