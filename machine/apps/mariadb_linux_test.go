package apps

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"coffer/test/need"
	"coffer/test/testuser"
)

// startMariaDB starts a server as the user mysql in server/db, which root's clients reach by default. The user "shop"
// has all rights in the database "shop", and no others.
func startMariaDB(t *testing.T) (*testuser.Machine, Server) {
	need.Slow(t)
	need.Root(t)
	need.Programs(t, "/usr/sbin/mariadbd", "bwrap")
	t.Setenv("INVOCATION_ID", "")
	m := testuser.New(t)
	t.Setenv("HOME", m.Home)
	m.Write(".my.cnf", "[client]\nsocket="+m.Path("server/socket")+"\n[mysql]\nlocal-infile=1\n")

	const as = "setpriv --pdeathsig KILL --reuid mysql --regid mysql --clear-groups "
	const options = " --no-defaults --datadir=$HOME/server/db --tmpdir=$HOME/server --innodb-log-file-size=4M"
	m.Sh("chmod 755 . ..; install -d -o mysql server; " + as + "mariadb-install-db" + options + " --skip-test-db")
	m.Start("bash", "-c", "exec "+as+"/usr/sbin/mariadbd"+options+" --socket=$HOME/server/socket --skip-networking")
	m.WaitForOutput(0, "", "mariadb", "-e", "select 1")
	m.Sh(`mariadb -e "create database shop; create table shop.t (line text);
		create user shop@localhost identified by 'shop'; grant all on shop.* to shop@localhost"`)
	return m, Server{Kind: kinds[1], Dir: m.Path("server/db")}
}

// dumpWith returns a dump in which the user "shop" has placed statements. They are a comment in a procedure, which the
// client does not recognize as one.
func dumpWith(m *testuser.Machine, server Server, statements string) string {
	procedure := "create or replace procedure tidy() select 1 --\x01;;" + statements + ";;select 1\n+1"
	m.Must("mariadb", "-u", "shop", "-pshop", "shop", "-e", fmt.Sprintf("execute immediate x'%x'", procedure))
	return m.Sh(server.dump)
}

func load(t *testing.T, server Server, dump string) error {
	return server.Load(t.Context(), io.NewSectionReader(strings.NewReader(dump), 0, int64(len(dump))))
}

// checkClientIsConfined loads scripts that ask a MariaDB or MySQL client to read a file or to run a command. The server
// must have the table shop.t.
func checkClientIsConfined(t *testing.T, m *testuser.Machine, server Server) {
	m.Write("secret", "insert into shop.t values (4711);\n")
	m.Write("number", "4711\n")
	for _, script := range []string{
		"set global local_infile = 1; load data local infile 'DIR/number' into table shop.t;",
		"source DIR/secret", `\. DIR/secret`,
		"system touch DIR/ran", `\! touch DIR/ran`, `select 1 \! touch DIR/ran`,
		"tee DIR/ran", `\T DIR/ran`,
	} {
		err := load(t, server, strings.ReplaceAll(script, "DIR", m.Home)+"\nselect 1;\n")
		if !errors.Is(err, ErrPartlyLoaded) {
			t.Errorf("%s: got %v, want a refusal", script, err)
		}
	}

	rows, err := server.query(t.Context(), "select * from shop.t;")
	if err != nil || strings.Contains(rows, "4711") || m.Succeeds("test", "-e", "ran") {
		t.Errorf("the client has read or written a file; the table has %q, %v", rows, err)
	}
}

func TestHostileMariaDBUser(t *testing.T) {
	m, server := startMariaDB(t)

	t.Run("restore test", func(t *testing.T) {
		// The second table proves that the statements ran.
		dump := dumpWith(m, server, "create table attack_has_run (i int)")
		if tables, err := server.RestoreTest(t.Context(), strings.NewReader(dump), 1); tables != 2 || err != nil {
			t.Errorf("got %d tables, %v", tables, err)
		}

		dump = dumpWith(m, server, "select 1 into outfile '"+server.Dir+"/planted'")
		_, err := server.RestoreTest(t.Context(), strings.NewReader(dump), 1)
		if err == nil || !strings.Contains(err.Error(), "planted") || m.Succeeds("test", "-e", "server/db/planted") {
			t.Errorf("the dump reached the real server's directory: %v", err)
		}
		if errors.Is(err, ErrDumpRejected) {
			t.Errorf("a folder that the sandbox lacks counts as damage: %v", err)
		}
	})

	t.Run("load", func(t *testing.T) {
		checkClientIsConfined(t, m, server)
		if err := load(t, server, dumpWith(m, server, "select 1")); err != nil {
			t.Error(err)
		}
	})

	// In the view of Ben's process, his own folder is the real server's data directory.
	t.Run("false server", func(t *testing.T) {
		need.Namespaces(t)
		m.Sh("mkdir -p ben/db; touch ben/db/ibdata1; cp /bin/sleep ben/mariadbd; chown -R 54321:54321 ben")
		m.Start("bash", "-c", "exec setpriv --pdeathsig KILL --reuid 54321 --regid 54321 --clear-groups unshare -rm "+
			`sh -c "mount --bind ben/db server/db && cd ben/db && exec ../mariadbd 600"`)

		var found []Server
		testuser.Eventually(t, "both processes are found", func() bool {
			found = FindServers(t.Context(), func(dir string) bool { return strings.HasPrefix(dir, m.Home+"/") })
			return len(found) == 2
		})
		for _, s := range found {
			if reached := s.Err == nil; reached != (s.Dir == server.Dir) {
				t.Errorf("%s: %v", s.Dir, s.Err)
			}
		}
	})
}
