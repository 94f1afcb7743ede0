# Runs psql so that it cannot start a program. The restricted mode that a dump turns on keeps psql away from files, but
# some releases still expand backquotes in the argument of \unrestrict.
set -eu
[ "$(id -u)" != 0 ] || { echo "psql must not run as root, whom the limit on processes does not bind" >&2; exit 1; }

# Debian's wrapper starts programs of its own before it runs the newest psql.
case $(readlink -f "$(command -v psql)") in
*/pg_wrapper) PATH=$(ls -d /usr/lib/postgresql/*/bin/psql | sort -V | sed -n '$s|/psql$||p'):$PATH ;;
esac

ulimit -u 0 2>/dev/null || ulimit -p 0 # dash has another option than bash and BusyBox
exec psql "$@"
