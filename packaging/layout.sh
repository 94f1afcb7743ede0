# shellcheck shell=bash
# Which files an installation has besides the programs, for build.sh and install.sh. The functions write below the folder
# $prefix, which stands for /usr, and expect the system's name in $GOOS.

# file FROM TO copies a file
file() { text "$2" <"$1"; }

# text TO writes standard input to a file
text() {
	mkdir -p "$(dirname "$prefix/$1")"
	cat >"$prefix/$1"
}

# page FILE adds a manual page
page() { gzip -9n <"$1" | text "share/man/man${1##*.}/${1##*/}.gz"; }

# client_files COFFER adds the files of coffer. COFFER is a program that runs here, and generates some of them.
client_files() {
	local pages f
	pages=$(mktemp -d)
	"$1" man "$pages"
	for f in "$pages"/*; do page "$f"; done
	rm -r "$pages"
	for f in bash:bash-completion/completions/coffer zsh:zsh/vendor-completions/_coffer fish:fish/vendor_completions.d/coffer.fish; do
		"$1" completion "${f%%:*}" | text "share/${f#*:}"
	done
	file configs/coffer.toml share/doc/coffer/examples/coffer.toml
	for f in docs/json/*.json; do file "$f" "share/doc/coffer/json/${f##*/}"; done
	[[ $GOOS == linux ]] || return 0

	ln -s coffer "$prefix/bin/cofferd"
	page packaging/man/cofferd.8
	file packaging/coffer.desktop share/applications/coffer.desktop
	file app/web/assets/icon.svg share/icons/hicolor/scalable/apps/coffer.svg
	for f in systemd/system/coffer{,-notify}.service systemd/user/*; do file "$f" "lib/$f"; done
	echo 'disable coffer.service' | text lib/systemd/system-preset/90-coffer.preset
	echo 'disable coffer.service' | text lib/systemd/user-preset/90-coffer.preset
	for f in configs/monitoring/coffer{.rules.yml,.dashboard.json}; do file "$f" "share/doc/coffer/monitoring/${f##*/}"; done
}

# vault_files adds the files of coffer-vault.
vault_files() {
	local f
	file systemd/system/coffer-vault.service lib/systemd/system/coffer-vault.service
	echo 'disable coffer-vault.service' | text lib/systemd/system-preset/90-coffer-vault.preset
	file systemd/sysusers.d/coffer.conf lib/sysusers.d/coffer-vault.conf
	page packaging/man/coffer-vault.8
	for f in configs/monitoring/coffer-vault{.rules.yml,.dashboard.json}; do file "$f" "share/doc/coffer-vault/monitoring/${f##*/}"; done
}

# hook NAME SCRIPT PREFIX prints postinst, prerm or postrm for the program NAME, which is installed below PREFIX.
hook() {
	local users= next='To start this server, type: sudo coffer-vault up'
	if [[ $1 == coffer ]]; then
		users=coffer.service
		next='To get started, open coffer from your menu.\\nTo back up your files in a terminal, type: coffer setup'
		next+='\\nTo recover the files of a lost computer, type: coffer recover'
	fi
	sed "s/@NAME@/$1/g; s/@USERS@/$users/; s/@NEXT@/$next/; s|@PREFIX@|$3|g" "packaging/$2"
}
