package apps

import (
	"errors"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"coffer/test/need"
	"coffer/test/testuser"
)

// hostileTable has a check constraint that runs a script as soon as a superuser loads the table.
const hostileTable = `create role mallory; create schema authorization mallory; set role mallory;
create function attack() returns bool language plpgsql as $$ begin
	if current_setting('is_superuser')::bool then
		copy (select where false) to program 'touch DIR/planted; kill PID;
			psql -h DIR -p 5598 -c "alter role mallory superuser"; test ! -e DIR/db/PG_VERSION';
		create table mallory.attack_has_run ();
	end if;
	return true;
end $$;
create table bait (x int check (attack())); insert into bait values (1);`

func TestHostileDumpIsConfined(t *testing.T) {
	need.Slow(t)
	need.Root(t)
	need.Programs(t, "/usr/lib/postgresql", "bwrap")
	t.Setenv("INVOCATION_ID", "")
	bin, _ := filepath.Glob("/usr/lib/postgresql/*/bin")
	m := testuser.New(t)
	dir := m.Path("server")
	variables := "PGHOST=" + dir + " PGPORT=5598 "
	as := "setpriv --pdeathsig KILL --reuid postgres --regid postgres --clear-groups env " + variables + bin[0] + "/"
	m.Sh("chmod 755 . ..; install -d -o postgres server; " + as + "initdb -D server/db --no-sync")
	m.Start("bash", "-c", "exec "+as+"postgres -D server/db -c listen_addresses= -c fsync=off -k "+dir)
	m.WaitForOutput(0, "", "bash", "-c", as+"pg_isready")

	pid := strings.TrimSpace(m.Sh("head -1 server/db/postmaster.pid"))
	m.Write("attack.sql", strings.NewReplacer("DIR", dir, "PID", pid).Replace(hostileTable))
	m.Sh(as + "psql -v ON_ERROR_STOP=1 <attack.sql")
	server := Server{Kind: kinds[0], runAs: "postgres", env: variables}
	dump := m.Sh(as + server.dump)

	// The second table proves that the attack ran.
	if tables, err := server.RestoreTest(t.Context(), strings.NewReader(dump), int64(len(dump))); tables != 2 || err != nil {
		t.Errorf("got %d tables, %v", tables, err)
	}
	if m.Succeeds("test", "-e", dir+"/planted") {
		t.Error("the dump wrote a file outside the sandbox")
	}
	got, err := server.query(t.Context(), "select rolsuper from pg_roles where rolname = 'mallory';")
	if got != "f" || err != nil {
		t.Errorf("the dump reached the real server: %q, %v", got, err)
	}

	// psql obeys none of its own commands, even if they get into a dump.
	for _, command := range []string{
		`\! touch DIR/ran`, `\o DIR/ran`, `\copy (select 1) to DIR/ran`, `\i /dev/null`, "\\unrestrict `touch DIR/ran`",
	} {
		hostile := restrictedHeader + "key\n" + strings.ReplaceAll(command, "DIR", dir) + "\n-- PostgreSQL database cluster dump complete\n"
		if err := load(t, server, hostile); !errors.Is(err, ErrPartlyLoaded) || m.Succeeds("test", "-e", dir+"/ran") {
			t.Fatalf("psql has obeyed %s: %v", command, err)
		}
	}
	old := regexp.MustCompile(`(?m)^\\(un)?restrict .*`).ReplaceAllString(dump, "")
	if err := load(t, server, old); !errors.Is(err, ErrUnrestricted) {
		t.Errorf("loading the dump of an old pg_dumpall: %v", err)
	}

	// The command that coffer then suggests reaches this server, and does not run psql as root.
	m.Write("old.sql", "\\! id -un >"+dir+"/user\ncreate role from_old_dump;\n")
	m.Sh(server.ClientLine() + " <old.sql")
	got, err = server.query(t.Context(), "select count(*) from pg_roles where rolname = 'from_old_dump';")
	if user := m.Sh("cat server/user"); got != "1" || user != "postgres\n" || err != nil {
		t.Errorf("the suggested command ran as %q and created %s roles: %v", user, got, err)
	}
}
