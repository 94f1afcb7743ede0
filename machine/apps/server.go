package apps

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"coffer/backup/osfs"
	"coffer/backup/tree"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/env"
	"coffer/internal/human"
)

// Kind describes a type of database server. Its commands are shell fragments.
type Kind struct {
	Name       string
	markerFile string // a file in the folder of each server
	loginEnv   string // variables for the commands in a container of the official image
	dump       string // prints all databases
	client     string // runs the SQL on its standard input
	terseFlags string // options with which client prints only values
	dirQuery   string // SQL that prints the folder of the server
	serverUser string // of a server in a container
	program    string // of a restore test; its location shows where the server is installed
	testScript string // see [Server.RestoreTest]; "" if restore tests are not supported
}

const mysqlDump = " -u root --single-transaction --all-databases --routines --events --flush-privileges"

// mysqlClient has the options of a client that neither its input nor the server can make read a file or run a command.
// Binary mode turns off the client's own commands, such as "system" and "source".
const mysqlClient = " -u root --binary-mode --local-infile=0"

// withoutGTIDs keeps the IDs of past transactions out of a dump of MySQL, because a server that has these IDs refuses
// the dump. With "loose", MariaDB's mysqldump ignores the option.
const withoutGTIDs = " --loose-set-gtid-purged=OFF"

// mariaDBDirQuery prints the data directory only for MariaDB, since a MySQL server also accepts MariaDB's client.
const mariaDBDirQuery = "select @@datadir from dual where version() like '%MariaDB%';"

// kinds lists the servers that coffer can dump.
var kinds = []*Kind{
	{"PostgreSQL", "PG_VERSION", `PGUSER="${POSTGRES_USER:-postgres}" `,
		"pg_dumpall --clean --if-exists", "PGAPPNAME=coffer psql -d postgres", " -wXAt", "show data_directory;",
		"postgres", "initdb", postgresScript},
	{"MariaDB", "ibdata1", `MYSQL_PWD="${MARIADB_ROOT_PASSWORD:-$MYSQL_ROOT_PASSWORD}" `,
		"mariadb-dump" + mysqlDump, "mariadb" + mysqlClient, " -N", mariaDBDirQuery,
		"mysql", "mariadb-install-db", mariaDBScript},
	{"MySQL", "ibdata1", `MYSQL_PWD="$MYSQL_ROOT_PASSWORD" `,
		"mysqldump" + mysqlDump + withoutGTIDs, "mysql" + mysqlClient, " -N", "select @@datadir;", "mysql", "", ""},
}

// Server is a database server on this machine.
type Server struct {
	*Kind
	Dir       string // contains its files
	Container string // "": it runs without Docker
	Err       error  // why coffer cannot reach it
	runAs     string
	env       string // for its commands
}

// command returns the argument list that runs the shell command line with the server's environment variables, inside
// its container if it has one.
func (s Server) command(line string) []string {
	args := []string{"sh", "-c", s.env + line}
	if s.Container != "" {
		return append([]string{"docker", "exec", "-i", s.Container}, args...)
	}
	return args
}

// query runs SQL on the server, and returns the values that it prints.
func (s Server) query(ctx context.Context, sql string) (string, error) {
	return output(ctx, s.runAs, strings.NewReader(sql), s.command(s.client+s.terseFlags)...)
}

// unprivilegedUser returns the user for a program that must not run as root: the one who dumps the server, or else the
// usual user of such servers.
func (s Server) unprivilegedUser() string {
	if s.runAs == "" && os.Geteuid() == 0 {
		return s.serverUser
	}
	return s.runAs
}

// Dump returns the source configuration that backs up a dump of the server.
func (s Server) Dump() config.Folder {
	return config.Folder{Path: s.Dir + ".sql", Command: s.command(s.dump), User: s.runAs}
}

// ServerOf is the inverse of [Server.Dump]: it reconstructs a database server from f, the configured source that dumps it.
// ok is false if f is not such a source.
func ServerOf(f config.Folder) (s Server, ok bool) {
	s.Dir = strings.TrimSuffix(f.Path, ".sql")
	s.runAs = f.User

	// Guess the fields from the command, and then check that they give the same command. With Docker, it begins with
	// "docker exec -i CONTAINER". Its last argument is the variables, followed by the dump command.
	if len(f.Command) > 3 {
		s.Container = f.Command[3]
	}
	for _, s.Kind = range kinds {
		if len(f.Command) > 0 {
			s.env = strings.TrimSuffix(f.Command[len(f.Command)-1], s.dump)
		}
		if slices.Equal(f.Command, s.command(s.dump)) {
			return s, true
		}
	}
	return s, false
}

// Exists reports whether Dir contains the files of the server.
func (s Server) Exists() bool {
	_, _, ok := s.inspectDir()
	return ok
}

// inspectDir returns the owner of the server's data directory and the lines of PostgreSQL's postmaster.pid. ok
// reports whether the directory contains the marker file for this kind of database, such as PG_VERSION.
//
// The marker must belong to the directory's owner. Backups exclude the data directories of dumped servers, so anyone
// could otherwise get a shared folder excluded by planting a marker in it.
func (s Server) inspectDir() (owner uint32, pidLines []string, ok bool) {
	d, err := osfs.Open(s.Dir)
	if err != nil {
		return 0, nil, false
	}
	defer d.Close()
	var dir, mark tree.Entry
	ok = d.Stat(".", &dir) == nil && d.Stat(s.markerFile, &mark) == nil && mark.UID == dir.UID
	b, _ := d.ReadSmall("postmaster.pid", 4096) // it may be a FIFO, or endless
	return dir.UID, strings.Split(string(b), "\n"), ok
}

// FindServers returns the running servers whose data directory satisfies want. Because a server's working directory is its
// data directory, FindServers inspects processes instead of walking the file system.
func FindServers(ctx context.Context, want func(dir string) bool) (all []Server) {
	if _, simulated := env.As[disk.Env](); simulated {
		return nil
	}

	containers := sync.OnceValue(func() []Container {
		all, _ := Containers(ctx) // most machines have no Docker
		return all
	})

	processes, _ := filepath.Glob("/proc/[0-9]*")
	for _, process := range processes {
		comm, _ := os.ReadFile(process + "/comm")
		name := strings.TrimSuffix(string(comm), "\n")
		if !slices.Contains([]string{"postgres", "postmaster", "mariadbd", "mysqld"}, name) {
			continue
		}

		// A server may have several processes, but is listed once.
		dir, err := os.Readlink(process + "/cwd")
		if err != nil || slices.ContainsFunc(all, func(s Server) bool { return sameFile(s.Dir, process+"/cwd") }) {
			continue
		}

		// The process may run in any container that mounts its folder, or without Docker.
		candidates := mountedAt(containers(), dir)
		// Treat a process as running outside Docker only if it shares the host's root directory. Otherwise a
		// container could choose which host user runs the commands.
		if sameFile(process+"/root", "/") {
			candidates = append(candidates, Server{Dir: dir})
		}
		candidates = slices.DeleteFunc(candidates, func(s Server) bool {
			return !sameFile(s.Dir, process+"/cwd") || !want(s.Dir)
		})
		if s := connect(ctx, name, dir, candidates); s.Kind != nil {
			all = append(all, s)
		}
	}
	return all
}

// mountedAt maps dir, a data directory as seen inside a container, to its possible locations on the host. It returns
// one candidate server for each writable container mount that contains dir.
func mountedAt(containers []Container, dir string) (all []Server) {
	for _, c := range containers {
		for _, m := range c.Mounts {
			if rest, ok := strings.CutPrefix(dir+"/", m.Destination+"/"); ok && m.RW {
				real, _ := filepath.EvalSymlinks(filepath.Join(m.Source, rest))
				all = append(all, Server{Dir: real, Container: c.Name})
			}
		}
	}
	return all
}

// connect finds a way to connect to a running database process, given its name and working directory. It tries each
// database client on each candidate location, and returns the first combination that works.
//
// If all attempts fail, reach returns the first one, with Err set. The result's Kind is nil if no candidate contains
// database files.
func connect(ctx context.Context, name, dir string, candidates []Server) (first Server) {
	for _, s := range candidates {
		for _, s.Kind = range kinds {
			owner, pidLines, ok := s.inspectDir()
			if !ok {
				continue
			}
			if s.Container != "" {
				s.env = s.loginEnv
			} else if len(pidLines) > 5 {
				// PostgreSQL has written its port to pidLines[3], and the folder of its socket to pidLines[4]. With
				// PGREQUIREPEER, no other user can answer while the server is stopped.
				s.runAs = cmp.Or(osfs.UserName(owner), "nobody")
				s.env = "PGHOST=" + human.ShellWord(pidLines[4]) + " PGPORT=" + human.ShellWord(pidLines[3]) +
					" PGREQUIREPEER=" + human.ShellWord(s.runAs) + " "
			}

			if s.Err = s.confirmDir(ctx, dir); s.Err == nil {
				return s
			}

			// MariaDB and MySQL share a marker file, so without a response only the process name tells them apart.
			mistaken := name == "mysqld" && first.Kind != nil && first.Name == "MariaDB"
			if first.Kind == nil || mistaken {
				first = s
			}
		}
	}
	return first
}

// confirmDir returns an error unless the server that responds has its data in dir, a path without symlinks in the
// server's container or on the host.
//
// The reported path is resolved where the client runs. Any user can start a process with the name of a server, and
// mount their own folder over the real data directory in that process's view of the file system.
func (s Server) confirmDir(ctx context.Context, dir string) error {
	reported, err := s.query(ctx, s.dirQuery)
	if err != nil {
		return err
	}

	resolved, err := output(ctx, s.runAs, nil, s.command("readlink -f -- "+human.ShellWord(reported))...)
	if err != nil || resolved != dir {
		return errors.New("a different server responded")
	}
	return nil
}

// sameFile reports whether both paths lead to the same existing file or folder.
func sameFile(a, b string) bool {
	x, errX := os.Stat(a)
	y, errY := os.Stat(b)
	return errX == nil && errY == nil && os.SameFile(x, y)
}
