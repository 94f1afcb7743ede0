# Runs a command in a sandbox that has the installed programs and an empty /var/tmp, but none of the machine's data,
# sockets, processes or network. Nothing runs if the sandbox cannot be created.
# $1 names a program of the server, whose installation the sandbox needs. The other arguments are the command.
set -eu
command -v bwrap >/dev/null || { echo "install bubblewrap, which isolates the temporary server" >&2; exit 1; }

# The sandbox gets only a subdirectory, so that it cannot expose a setuid program to other users.
d=$(mktemp -d /var/tmp/coffer.XXXXXX)
trap 'chmod -R u+rwx "$d" || :; rm -rf "$d"' EXIT
trap 'exit 1' HUP INT PIPE TERM
mkdir "$d/tmp"

# A prefix is never mounted as a whole, because it may contain a data directory such as /usr/local/pgsql/data.
program=$(readlink -f "$(command -v "$1")") || program=/usr/bin/$1
shift
for prefix in "${program%/*/*}" /usr/local /usr ""; do
	for dir in bin sbin lib lib64 libexec share; do
		set -- --ro-bind-try "$prefix/$dir" "$prefix/$dir" "$@"
	done
done
for path in /etc/alternatives /etc/group /etc/ld.so.cache /etc/locale.alias /etc/localtime /etc/passwd /var/cache/postgresql/dicts; do
	set -- --ro-bind-try "$path" "$path" "$@"
done

# The servers do not need /proc, and the kernel refuses to mount it in a system container that masks parts of its own.
# Without it, however, glibc must be told where a relocatable build such as conda-forge's is installed.
env -i PATH="$PATH" LANG="${LC_ALL:-${LANG:-C}}" bwrap --unshare-all --new-session --die-with-parent \
	--setenv LD_ORIGIN_PATH "${program%/*}" --dev /dev --dir /tmp --bind "$d/tmp" /var/tmp --chdir / "$@"
