package apps

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// A dump replaces the data directory in the backups, so it must also have the settings in it, and still load.
func TestDumpHasServerSettings(t *testing.T) {
	need.Slow(t)
	need.Root(t)
	need.Programs(t, "/usr/lib/postgresql")
	t.Setenv("INVOCATION_ID", "")
	bin, _ := filepath.Glob("/usr/lib/postgresql/*/bin")
	m := testuser.New(t)
	dir := m.Path("server")
	variables := "PGHOST=" + dir + " PGPORT=5597 "
	as := "setpriv --pdeathsig KILL --reuid postgres --regid postgres --clear-groups env " + variables + bin[0] + "/"
	m.Sh("chmod 755 . ..; install -d -o postgres server; " + as + "initdb -D server/db --no-sync")
	m.Start("bash", "-c", "exec "+as+"postgres -D server/db -c listen_addresses= -c fsync=off -k "+dir)
	m.WaitForOutput(0, "", "bash", "-c", as+"pg_isready")

	const rule = "host shop anna 192.0.2.0/24 scram-sha-256"
	m.Sh("echo " + rule + " >>server/db/pg_hba.conf; " + as + `psql -c "alter system set work_mem = '77MB'" -c 'create table kept ()'`)
	m.Sh(`printf 'x\rcreate table planted ();\n' >server/db/return.conf; echo root-only >secret
		ln -s "$PWD/secret" server/db/symlink.conf; ln secret server/db/hardlink.conf; mkfifo server/db/fifo.conf`)

	server := Server{Kind: kinds[0], Dir: dir + "/db", runAs: "postgres", env: variables}
	var dump strings.Builder
	testfiles.Must(t, ReadOutput(t.Context(), server.Dump(), func(out io.Reader) error {
		_, err := io.Copy(&dump, out)
		return err
	}))
	for text, want := range map[string]bool{
		"\n-- pg_hba.conf: " + rule + "\n":               true,
		"\n-- postgresql.auto.conf: work_mem = '77MB'\n": true,
		"\n-- not saved: symlink.conf: ":                 true,
		"root-only":                                      false,
	} {
		if strings.Contains(dump.String(), text) != want {
			t.Errorf("whether the dump has %q: want %t", text, want)
		}
	}

	m.Sh(as + "psql -c 'drop table kept'")
	testfiles.Must(t, server.Load(t.Context(), io.NewSectionReader(strings.NewReader(dump.String()), 0, int64(dump.Len()))))
	tables, err := server.query(t.Context(), "select tablename from pg_tables where schemaname = 'public';")
	if tables != "kept" || err != nil {
		t.Errorf("after the load, the tables are %q, %v", tables, err)
	}
}

// No content of a configuration file may keep a dump from loading, whether coffer or the user starts the client.
func TestMariaDBLoadsDumpWithSettings(t *testing.T) {
	need.Nightly(t)
	m, server := startMariaDB(t)
	m.Write("server/db/odd.cnf", "a = 'open\nb = \"/* `\ndelimiter //\n\\q\nc = caf\xe9\\\nd\x00;\rdrop database shop;\n")
	m.Sh(`mariadb -e "insert into shop.t values ('kept')"`)

	var dump strings.Builder
	testfiles.Must(t, ReadOutput(t.Context(), server.Dump(), func(out io.Reader) error {
		_, err := io.Copy(&dump, out)
		return err
	}))
	if !strings.Contains(dump.String(), "\n-- odd.cnf: drop database shop;\n") {
		t.Fatal("the dump lacks the settings")
	}

	m.Write("dump.sql", dump.String())
	m.Sh("mariadb <dump.sql && mariadb --comments <dump.sql && mariadb -e 'drop database shop'")
	testfiles.Must(t, load(t, server, dump.String()))
	if rows, err := server.query(t.Context(), "select * from shop.t;"); rows != "kept" || err != nil {
		t.Errorf("after the load, the table has %q, %v", rows, err)
	}
}

func TestMySQLSettingsAreAppended(t *testing.T) {
	server := Server{Kind: kinds[2], Dir: t.TempDir()}
	testfiles.Write(t, server.Dir, "ibdata1", "")
	if got := server.settingsAppendix("-- Dump completed"); got != "" {
		t.Errorf("without settings: got %q", got)
	}

	testfiles.Must(t, os.WriteFile(filepath.Join(server.Dir, "mysqld-auto.cnf"), []byte("# generated\n\n{\"Version\": 2}"), 0o600))
	const want = "\n-- mysqld-auto.cnf: {\"Version\": 2}\n-- Dump completed\n"
	if got := server.settingsAppendix("-- Dump completed"); !strings.HasSuffix(got, want) || strings.Contains(got, "generated") {
		t.Errorf("got %q, want the ending %q", got, want)
	}
}
