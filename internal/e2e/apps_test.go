package e2e

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"

	"coffer/backup"
	service "coffer/daemon"
	"coffer/daemon/upkeep"
	"coffer/internal/exhaustive"
	computer "coffer/machine"
	"coffer/machine/apps"
)

// newServerMachine returns a machine that is set up, and whose home folder other users can enter.
func newServerMachine(t *testing.T) *machine {
	m := newMachine(t)
	bin, _ := filepath.Glob("/usr/lib/postgresql/*/bin")
	m.env = append(m.env, "PATH="+strings.Join(append(bin, filepath.Dir(program(t, "coffer")), "/usr/bin", "/usr/sbin"), ":"))
	m.sh("chmod 755 . ..")
	m.setUp(m.path("target"), "")
	m.sh("chmod 755 src")
	return m
}

func (m *machine) sh(script string) string {
	m.t.Helper()
	return m.must("bash", "-euo", "pipefail", "-c", script)
}

// outputs runs a script whose output must contain texts.
func (m *machine) outputs(script string, want ...string) string {
	m.t.Helper()
	got := m.sh("{ " + script + "; } 2>&1")
	for _, w := range want {
		if !strings.Contains(got, w) {
			m.t.Fatalf("%s prints\n%s\nwant %q", script, got, w)
		}
	}
	return got
}

// waitFor repeats a script until it succeeds.
func (m *machine) waitFor(script string) {
	m.t.Helper()
	eventually(m.t, script, 3*time.Minute, func() bool { _, _, code := m.run("bash", "-c", script); return code == 0 })
}

// background starts a command in the place of a shell, so that it ends with the test.
func (m *machine) background(as, command string) *daemon {
	return m.startAs(as, "bash", "-c", "exec "+command)
}

// rehearse runs the weekly rehearsal in this process, because the service waits some minutes before its first task.
func (m *machine) rehearse() (string, error) {
	for _, v := range append(m.env, "INVOCATION_ID=") {
		name, value, _ := strings.Cut(v, "=")
		m.t.Setenv(name, value)
	}
	c, err := computer.Open(m.path("coffer.toml"), computer.Options{})
	if err != nil {
		m.t.Fatal(err)
	}
	u := upkeep.Config{Host: c.Settings.Host, Dir: m.path("rehearsal"), Dumps: apps.Rehearsals(c.Settings), Rehearse: 1, Log: zap.NewNop(),
		Open: func(ctx context.Context, _ string) ([]*backup.Repo, error) {
			repo, err := c.Targets()[0].Open(ctx)
			return []*backup.Repo{repo}, err
		}}
	for _, f := range c.Settings.Folders {
		u.Folders = append(u.Folders, f.Name)
	}
	return upkeep.Tasks(u)[0].Run(m.t.Context(), "", 0)
}

// loadLine returns the command that a restore prints for a dump.
func loadLine(restore string) string {
	return regexp.MustCompile(`coffer restore \S+(db|postgres)\.sql .*`).FindString(restore)
}

const (
	postgresShop = `create role shop login; create database shop owner shop;
\c shop
create extension earthdistance cascade; create table a as select g, md5(g::text) from generate_series(1, 20000) g;
create table places as select 1.0::float8 x; create index on places using gist (ll_to_earth(x, x));`
	mariadbShop = "create user shop identified by 'secret'; create database shop; use shop; create table a as select seq, md5(seq) from seq_1_to_20000;"
)

// TestDatabaseServers follows a server from "coffer add" to the restore into a new server.
func TestDatabaseServers(t *testing.T) {
	for _, c := range []struct{ name, user, create, serve, sql, shop, tables string }{{
		"PostgreSQL", "postgres", "initdb -D src/db --no-sync", "postgres -D src/db -k $HOME/sockets -p 5599 -c listen_addresses= -c fsync=off -c shared_preload_libraries=pg_stat_statements",
		"runuser -u postgres -- psql -h $HOME/sockets -p 5599 -v ON_ERROR_STOP=1 -At -d",
		postgresShop + "\nselect current_setting('unix_socket_directories') d \\gset\ncreate tablespace t location :'d';", "2 tables",
	}, {
		"MariaDB", "mysql", "mariadb-install-db --no-defaults --datadir=$HOME/src/db", "mariadbd --no-defaults --datadir=$HOME/src/db --socket=$HOME/sockets/s --skip-networking",
		"mariadb -N", mariadbShop, "1 table",
	}} {
		t.Run(c.name, func(t *testing.T) {
			m := newServerMachine(t)
			as := "setpriv --pdeathsig KILL --reuid " + c.user + " --regid " + c.user + " --clear-groups "
			serve := func() *daemon {
				m.sh("rm -rf src/db sockets; install -d -m 700 -o " + c.user + " src/db sockets; " + as + c.create)
				d := m.background(c.user, as+c.serve)
				m.waitFor("echo 'select 1' | " + c.sql + " " + c.user)
				return d
			}
			m.sh(`echo photo >src/photo; printf '[client]\nsocket=%s\n' $HOME/sockets/s >.my.cnf`)
			server := serve()
			m.sh(c.sql + " " + c.user + " <<'END'\n" + c.shop + "\nEND")

			m.outputs("coffer status || :", "~/src/db is a "+c.name+" server. Copies of its files may not work.", "coffer add "+m.path("src/db"))
			m.outputs("coffer add src/db", "so coffer saves a dump.\n  Tried it: ")
			if got := m.outputs("coffer status || coffer add src || :", "backed up already"); strings.Contains(got, "its files") {
				t.Errorf("with a dump: %s", got)
			}
			m.outputs("coffer backup src >/dev/null; coffer restore src --to first; ls first/src", "db\n") // there is no dump yet
			m.outputs("coffer backup src/db.sql; coffer backup src", "Newly left out: ~/src/db", ": 1 file, 6 B.")
			if got, err := m.rehearse(); err != nil || !strings.Contains(got, "\nAn empty "+c.name+" server loaded "+c.tables+" from ~/src/db.sql") {
				t.Errorf("rehearsal: %s, %v", got, err)
			}

			// Programs in the place of the real ones print parts of a real dump.
			m.sh("coffer restore src/db.sql --to - >good; mkdir -m 755 bad")
			bad := func(filter string) string {
				return "echo '" + filter + " '$HOME/good >bad/pg_dumpall; chmod 755 bad/*; cp bad/pg_dumpall bad/mariadb-dump; PATH=$HOME/bad:$PATH coffer backup src/db.sql"
			}
			m.outputs(bad("head -c 0")+" || :", "it printed nothing")
			m.outputs(bad("head -c 500000")+" || :", "its dump is cut off")

			load := loadLine(m.outputs("coffer restore src --exact; ls src", "db\n", "server of ~/src/db needs the dump of "))
			server.stop()
			serve()
			m.sh("coffer backup src/db.sql") // a dump of the empty server
			m.sh(load)
			m.outputs("echo 'select count(*) from a' | "+c.sql+" shop", "20000")

			m.sh(bad(`sed "s/^CREATE TABLE/CREATE FABLE/"`))
			if _, err := m.rehearse(); !errors.As(err, new(service.Damage)) {
				t.Errorf("rehearsal of a bad dump: %v", err)
			}
		})
	}
}

// TestDockerProject backs up a project in containers. The program docker talks to podman. The image contains little
// more than users, because each container gets the /usr of this machine.
func TestDockerProject(t *testing.T) {
	m := newServerMachine(t)
	run, err := os.MkdirTemp("", "podman") // podman limits the length of this path
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(run) })
	m.env = append(m.env, "CONTAINERS_CONF="+m.path("containers.conf"), "DOCKER_HOST=unix://"+run+"/socket")
	m.sh(`cat >containers.conf <<END
[containers]
cgroups = "disabled"
seccomp_profile = "unconfined"
default_ulimits = ["nofile=1024:1024", "nproc=10000:10000"]
volumes = ["/usr:/usr:ro"]
[engine]
cgroup_manager = "cgroupfs"
events_logger = "none"
END
mkdir -p image/{usr,etc,tmp,var/tmp,run/postgresql,run/mysqld} shop/postgres uploads theme
chmod 1777 image/{tmp,var/tmp,run/*}; ln -s usr/{bin,sbin,lib,lib64} image; ln -s ../run image/var; cp -a /etc/{passwd,group,alternatives,ld.so.cache} image/etc
chown postgres shop/postgres; touch shop/compose.yaml uploads/photo`)
	// The namespaces end all containers and mounts together with the test.
	m.background("podman", "unshare --mount --pid --fork --kill-child --mount-proc sh -c 'umount /sys/fs/cgroup/unified; exec podman --root $HOME/podman --runroot "+
		run+"/run --tmpdir "+run+"/tmp --storage-driver vfs system service --time 0 $DOCKER_HOST'")
	m.waitFor("docker ps")
	const start = "docker run -d --network none -l com.docker.compose.project=shop -l com.docker.compose.project.working_dir=$HOME/shop "
	postgres := func() {
		m.sh(start + `--name shop_db --user postgres -e POSTGRES_USER=owner -v $HOME/shop/postgres:/data app \
			sh -c 'PATH=$PATH:$(echo /usr/lib/postgresql/*/bin); initdb -D /data -U owner --no-sync && exec postgres -D /data -c listen_addresses= -c fsync=off'`)
		m.waitFor("docker exec shop_db psql -U owner -l")
	}
	m.sh("tar -C image -c . | docker import - app")
	m.sh(start + "--name shop_web -v $HOME/uploads:/uploads -v $HOME/theme:/theme:ro -v cache:/cache -v /etc/ssl:/ssl -v $HOME/shop:/shop app sleep 600")
	postgres()
	m.sh("docker exec -i shop_db psql -U owner -d postgres <<'END'\n" + postgresShop + "\nEND")

	got := m.outputs("coffer add shop", "~/shop is backed up from now on.", "~/shop/postgres is a PostgreSQL server", "shop also stores files in ~/uploads (0 B)", "volumes/cache/_data")
	if strings.Count(got, "✓") != 4 || strings.Contains(got, "!") {
		t.Errorf("coffer add prints\n%s", got)
	}
	if exhaustive.On { // MariaDB needs the password in the environment of its container
		m.sh(start + `--name shop_maria --user mysql -e MARIADB_ROOT_PASSWORD=secret -v $(install -d -o mysql shop/maria; echo $HOME/shop/maria):/data app \
			sh -c 'mariadb-install-db --datadir=/data --auth-root-authentication-method=normal && exec mariadbd --datadir=/data --skip-networking'`)
		m.waitFor(`docker exec shop_maria mariadb -u root -e "` + mariadbShop + ` set password = password('secret')"`)
		m.outputs("coffer add shop", "~/shop/maria is a MariaDB server. Copies of its files may not work, so coffer saves a dump")
		m.sh("coffer backup shop/maria.sql")
	}
	m.sh("coffer backup shop/postgres.sql; coffer backup")
	if got, err := m.rehearse(); err != nil || !strings.Contains(got, "An empty PostgreSQL server loaded 2 tables") || strings.Contains(got, "not loaded") {
		t.Errorf("rehearsal: %s, %v", got, err)
	}

	m.sh("docker rm -f shop_db; rm -r shop uploads")
	if got, err := m.rehearse(); err != nil || !strings.Contains(got, "~/shop/postgres.sql was not loaded: ") {
		t.Errorf("rehearsal without the container: %s, %v", got, err)
	}
	load := loadLine(m.outputs(`coffer restore shop uploads --at "$(date -d '1 min' '+%F %H:%M')"; ls uploads/photo; install -d -o postgres shop/postgres`, "Start only shop_db, then:"))
	postgres()
	m.sh(load)
	m.outputs("docker exec shop_db psql -U owner -Atc 'select count(*) from a' shop", "20000")
}
