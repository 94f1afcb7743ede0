package e2e

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"coffer/backup/maintenance"
	"coffer/daemon/daemontest"
	computer "coffer/machine"
	"coffer/test/need"
	"coffer/test/testuser"
)

// newServerMachine returns a machine that is set up, and whose home folder other users can enter.
func newServerMachine(t *testing.T) *machine {
	need.Root(t)
	need.Programs(t, "/usr/lib/postgresql")
	m := newMachine(t)
	bin, _ := filepath.Glob("/usr/lib/postgresql/*/bin")
	m.Env = append(m.Env, "PATH="+strings.Join(append(bin, filepath.Dir(testuser.Program(t, "coffer")), "/usr/bin", "/usr/sbin"), ":"))
	m.Sh("chmod 755 . ..")
	m.SetUp(m.Path("target"))
	m.Sh("chmod 755 src")
	return m
}

// wantOutput runs a script whose output must contain texts.
func (m *machine) wantOutput(script string, want ...string) string {
	m.T.Helper()
	got := m.Sh("{ " + script + "; } 2>&1")
	for _, w := range want {
		if !strings.Contains(got, w) {
			m.T.Fatalf("%s prints\n%s\nwant %q", script, got, w)
		}
	}
	return got
}

// waitFor repeats a script until it succeeds.
func (m *machine) waitFor(script string) { m.WaitForOutput(0, "", "bash", "-c", script) }

// restoreTest runs the weekly restore test in this process, because the service waits some minutes before its first
// task.
func (m *machine) restoreTest() (string, error) {
	for _, v := range append(m.Env, "INVOCATION_ID=") {
		name, value, _ := strings.Cut(v, "=")
		m.T.Setenv(name, value)
	}
	c, err := computer.Open(m.Path("coffer.toml"), computer.Options{})
	must(m.T, err)
	result, err := daemontest.RunTask(m.T.Context(), c, "restore_test", c.Targets()[0].Name, maintenance.Subset{})
	lines := []string{result.Text}
	for _, dump := range result.Dumps {
		lines = append(lines, dump.Text)
	}
	return strings.Join(lines, "\n"), err
}

// loadLine returns the command that a restore prints for a dump.
func loadLine(restore string) string {
	return regexp.MustCompile(`coffer load \S+(db|postgres)\.sql .*`).FindString(restore)
}

// checkDumpOffer sets up further machines whose folder contains the server of m.
func (m *machine) checkDumpOffer(server string) {
	for answer, want := range map[string]bool{"y": true, "n": false} {
		dir := m.T.TempDir()
		s := m.StartTerminal("env", "XDG_STATE_HOME="+dir, "coffer", "--config", dir+"/settings", "setup", "--folder", "src",
			"--target", m.T.TempDir(), "--paper-key", dir+"/key")
		s.Converse("Save a dump of your "+server+" server each night?", answer).ExpectExit(0)
		if got := m.Succeeds("grep", "~/src/db.sql", dir+"/settings"); got != want {
			m.T.Errorf("after %q, the settings have a dump: %t", answer, got)
		}
	}

	// The settings of a whole machine are in /etc. This setup asks nothing, because other tests may run servers, too.
	m.Write("as-root", `mkdir etc other disk; cp -a /etc/{passwd,group,pam.d,security,alternatives} etc
mount --bind etc /etc; mount -t tmpfs none /var/lib; mount -t tmpfs none /var/cache
COFFER_CONFIG= coffer setup --yes --folder other --target ~/disk --paper-key other.key
! grep db.sql /etc/coffer/coffer.toml`)
	m.wantOutput("unshare -m bash -e as-root", "outside your folders.\n  To save a dump each night: coffer add ~/src/db")
}

const (
	postgresShop = `create role shop login; create database shop owner shop;
create database model is_template true;
\c model
set search_path = '';
create materialized view public.fails_with_search_path as select 1 / (current_schema is null)::int;
\c shop
create extension earthdistance cascade; create table a as select g, md5(g::text) from generate_series(1, 20000) g;
create table places as select 1.0::float8 x; create index on places using gist (ll_to_earth(x, x));`
	mariadbShop = "create user shop identified by 'secret'; create database shop; use shop; create table a as select seq, md5(seq) from seq_1_to_20000;"
)

// TestDatabaseServers follows a server from "coffer add" to the restore into a new server.
func TestDatabaseServers(t *testing.T) {
	need.Programs(t, "/usr/lib/postgresql", "/usr/sbin/mariadbd", "bwrap")
	need.Mounts(t)
	servers := []struct{ name, user, create, serve, sql, shop, tables string }{{
		"PostgreSQL", "postgres", "initdb -D src/db --no-sync", "postgres -D src/db -k $HOME/sockets -p 5599 -c listen_addresses= -c fsync=off -c shared_preload_libraries=pg_stat_statements",
		"runuser -u postgres -- psql -h $HOME/sockets -p 5599 -v ON_ERROR_STOP=1 -At -d",
		postgresShop + "\nselect current_setting('unix_socket_directories') d \\gset\ncreate tablespace t location :'d';", "2 tables",
	}, {
		"MariaDB", "mysql", "mariadb-install-db --no-defaults --datadir=$HOME/src/db", "mariadbd --no-defaults --datadir=$HOME/src/db --socket=$HOME/sockets/s --skip-networking",
		"mariadb -N", mariadbShop, "1 table",
	}}
	for _, c := range servers {
		t.Run(c.name, func(t *testing.T) {
			m := newServerMachine(t)
			as := "setpriv --pdeathsig KILL --reuid " + c.user + " --regid " + c.user + " --clear-groups "
			serve := func() *testuser.Process {
				m.Sh("rm -rf src/db sockets; install -d -m 700 -o " + c.user + " src/db sockets; " + as + c.create)
				d := m.Start("bash", "-c", "exec "+as+c.serve)
				m.waitFor("echo 'select 1' | " + c.sql + " " + c.user)
				return d
			}
			m.Sh(`echo photo >src/photo; printf '[client]\nsocket=%s\n' $HOME/sockets/s >.my.cnf`)
			server := serve()
			m.Sh(c.sql + " " + c.user + " <<'END'\n" + c.shop + "\nEND")

			m.checkDumpOffer(c.name)
			m.wantOutput("coffer status || :", "~/src/db is a "+c.name+" server. Copies of its files may not work.", "coffer add ~/src/db")
			m.wantOutput("coffer add src/db", "so coffer saves a dump.\n  Test run: ")
			if got := m.wantOutput("coffer status || coffer add src || :", "already backed up"); strings.Contains(got, "its files") {
				t.Errorf("with a dump: %s", got)
			}
			m.wantOutput("coffer backup src >/dev/null; coffer restore src --to first; ls first/src", "db\n") // there is no dump yet
			m.wantOutput("coffer backup src/db.sql; coffer backup src", "Newly excluded: ~/src/db", ": 1 file, 6 B.")
			if got, err := m.restoreTest(); err != nil || !strings.Contains(got, "\nAn empty "+c.name+" server loaded "+c.tables+" from ~/src/db.sql") {
				t.Errorf("restore test: %s, %v", got, err)
			}

			// Programs in the place of the real ones print parts of a real dump.
			m.Sh("coffer restore src/db.sql --to - >good; mkdir -m 755 bad")
			bad := func(filter string) string {
				return "echo '" + filter + " '$HOME/good >bad/pg_dumpall; chmod 755 bad/*; cp bad/pg_dumpall bad/mariadb-dump; PATH=$HOME/bad:$PATH coffer backup src/db.sql"
			}
			m.wantOutput(bad("head -c 0")+" || :", "it printed nothing")
			m.wantOutput(bad("head -c 500000")+" || :", "its dump is truncated")

			load := loadLine(m.wantOutput("coffer restore src --exact; ls src", "\ndb\n", "server of ~/src/db needs the dump of "))
			m.wantOutput("coffer history src", "excluded db/")
			server.Stop()
			m.wantOutput("! "+load+" --yes", "Start it and try again.")
			serve()
			m.Sh("coffer backup src/db.sql") // a dump of the empty server
			m.wantOutput(load+" --yes", "✓ The "+c.name+" server in ")
			count := "echo 'select count(*) + 100000 from a' | " + c.sql + " shop"
			m.wantOutput(count, "120000")

			// Data is replaced only with consent.
			m.Sh("echo 'insert into a select * from a' | " + c.sql + " shop")
			m.wantOutput("! "+load, "answer with --yes")
			m.StartTerminal("bash", "-c", load).Converse("The server runs it with full rights", "n").ExpectExit(1)
			if c.name == "PostgreSQL" {
				connect := "coproc " + c.sql + " shop; echo 'select 1;' >&${COPROC[1]}; read -u ${COPROC[0]}"
				m.wantOutput(connect+"; ! "+load+" --yes", "Other programs are using these databases: shop")
				m.waitFor(c.sql +
					` postgres -c "select count(*) from pg_stat_activity where datname = 'shop'" | grep -x 0`)

				// A load that fails because of a missing locale leaves this state.
				m.Sh(c.sql + " postgres -c 'alter database template1 is_template false' -c 'drop database template1'")
			}

			// The settings lead to another server than the one in the folder of the dump.
			m.Sh("mkdir old; touch old/{PG_VERSION,ibdata1}; sed 's|src/db.sql|old.sql|' coffer.toml >old.toml")
			m.wantOutput("export COFFER_CONFIG=~/old.toml; coffer backup old.sql; ! coffer load old --yes",
				"without --yes")
			m.wantOutput(count, "140000")
			m.StartTerminal("bash", "-c", load).Converse("There is no undo.", "y").ExpectExit(0)
			m.wantOutput(count, "120000")

			m.Sh(bad(`sed "s/^CREATE TABLE/CREATE FABLE/"`))
			if _, err := m.restoreTest(); !daemontest.IsDamage(err) {
				t.Errorf("restore test of a bad dump: %v", err)
			}
			got := m.wantOutput("! coffer load src/db --yes", "data may now be incomplete", "FABLE")
			if strings.Contains(got, "✓") {
				t.Errorf("load of a bad dump: %s", got)
			}
		})
	}
}
