PATH=$PATH:/usr/sbin
# Without --force, the script fails because the sandbox cannot resolve host names.
mariadb-install-db --no-defaults --datadir="$d/db" --auth-root-authentication-method=normal --force >/dev/null </dev/null
mariadbd --no-defaults --datadir="$d/db" --socket="$d/socket" --skip-networking --max-allowed-packet=1G --innodb-flush-log-at-trx-commit=0 >log 2>&1 &
server=$!
stop() { kill -9 $server; wait; }
until mariadb-admin --no-defaults -S socket ping >/dev/null 2>&1; do kill -0 $server; sleep 0.2; done
# The dump changes the passwords, so the same connection must count the tables.
{ cat; echo "select count(*) from information_schema.tables where table_type = 'BASE TABLE' and table_schema not in ('mysql', 'sys', 'performance_schema');"; } |
	MYSQL_PWD= mariadb --no-defaults -S socket -u root -N --binary-mode --local-infile=0 --max-allowed-packet=1G >count 2>errors || refused
tail -1 count
