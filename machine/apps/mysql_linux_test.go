package apps

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/test/testuser"
)

// TestMySQL loads a dump into the server that it came from. The server has GTIDs.
func TestMySQL(t *testing.T) {
	bin := filepath.Dir(testuser.Tool(t, "mysql/bin/mysqld"))
	socket := filepath.Join(t.TempDir(), "socket")

	// MariaDB's programs stay in the PATH, because coffer must not take the server for MariaDB.
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	t.Setenv("MYSQL_UNIX_PORT", socket)
	m := testuser.New(t, "MYSQL_UNIX_PORT="+socket)
	mysqld := bin + "/mysqld --no-defaults --user=$(id -un) --datadir=$HOME/db --innodb-redo-log-capacity=8M "
	m.Sh(mysqld + "--initialize-insecure")
	m.Start("bash", "-c", "exec "+mysqld+"--skip-networking --mysqlx=off --socket=$MYSQL_UNIX_PORT --gtid-mode=on --enforce-gtid-consistency")
	m.WaitForOutput(0, "", "bash", "-c", "mysql -u root -e 'select 1'")
	m.Sh("mysql -u root -e 'create database shop; create table shop.t(i int primary key); insert into shop.t values (1), (2)'")

	servers := FindServers(t.Context(), func(dir string) bool { return sameFile(dir, m.Path("db")) })
	if len(servers) != 1 || servers[0].Name != "MySQL" || servers[0].Err != nil {
		t.Fatalf("found %+v", servers)
	}
	var dump bytes.Buffer
	err := ReadOutput(t.Context(), servers[0].Dump(), func(r io.Reader) error {
		_, err := dump.ReadFrom(r)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}

	m.Sh("mysql -u root -e 'delete from shop.t'")
	err = servers[0].Load(t.Context(), io.NewSectionReader(bytes.NewReader(dump.Bytes()), 0, int64(dump.Len())))
	if err != nil {
		t.Fatal(err)
	}
	if got := m.Sh("mysql -u root -N -e 'select count(*) from shop.t'"); strings.TrimSpace(got) != "2" {
		t.Errorf("%q rows are back, want 2", got)
	}

	checkClientIsConfined(t, m, servers[0])

	// A server that refuses the login keeps its name, and the error comes from its own client.
	m.Sh(`mysql -u root -e "alter user root@localhost identified by 'horse'"`)
	servers = FindServers(t.Context(), func(dir string) bool { return sameFile(dir, m.Path("db")) })
	if len(servers) != 1 || servers[0].Name != "MySQL" || !strings.Contains(fmt.Sprint(servers[0].Err), "Access denied") {
		t.Errorf("with a password, found %+v", servers)
	}
}
