PATH=$PATH:$(ls -d /usr/lib/postgresql/*/bin 2>/dev/null | sort -V | tail -1)
stop() { pg_ctl -D db stop -m immediate; }
sql() { psql -h "$d" -p 5432 -U coffer -v ON_ERROR_STOP=1 -v VERBOSITY=terse -qXAt "$@"; }
initdb -D db -U coffer -A trust --no-sync >/dev/null
pg_ctl -D db -t 600 -l log -o "-p 5432 -k $d -c listen_addresses= -c fsync=off -c allow_in_place_tablespaces=on -c shared_preload_libraries='$2'" start >/dev/null </dev/null
# Indexes with earthdistance need a search path. Only the first user of a server can grant all roles.
# Tablespaces must not use the folders of the real server.
sed -e 's/^CREATE EXTENSION IF NOT EXISTS earthdistance WITH SCHEMA public;$/& SET search_path = public;/' \
	-e '/^GRANT /s/ GRANTED BY .*;$/;/' \
	-e "/^CREATE TABLESPACE /s/ LOCATION '.*';$/ LOCATION '';/" |
	sql -d postgres >/dev/null 2>errors || refused
sql -d postgres -c "select datname from pg_database where not datistemplate" | while read -r db; do
	PGDATABASE=$db sql -c "select count(*) from pg_stat_user_tables"
done | awk '{ n += $1 } END { print n + 0 }'
