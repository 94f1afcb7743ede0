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
	"coffer/internal/human"
)

// Kind is a kind of database server. Its commands are parts of shell lines.
type Kind struct {
	Name       string
	mark       string // a file in the folder of each server
	login      string // variables for the commands in a container of the official image
	dump       string // prints all databases
	client     string // runs the SQL on its standard input
	terse      string // options with which client prints only values
	dirQuery   string // SQL that prints the folder of the server
	serverUser string // of a server in a container
	rehearsal  string // see [Server.Rehearse]; "": there is no rehearsal
}

const mysqlDump = " -u root --single-transaction --all-databases --routines --events --flush-privileges"

// withoutGTIDs keeps the IDs of past transactions out of a dump of MySQL, because a server that has these IDs refuses
// the dump. With "loose", MariaDB's mysqldump ignores the option.
const withoutGTIDs = " --loose-set-gtid-purged=OFF"

// whereMariaDB prints nothing for a MySQL server, which answers MariaDB's client, too.
const whereMariaDB = "select @@datadir from dual where version() like '%MariaDB%';"

// kinds lists the servers that coffer can dump.
var kinds = []*Kind{
	{"PostgreSQL", "PG_VERSION", `PGUSER="${POSTGRES_USER:-postgres}" `,
		"pg_dumpall --clean --if-exists", "PGAPPNAME=coffer psql -d postgres", " -wXAt", "show data_directory;",
		"postgres", postgresScript},
	{"MariaDB", "ibdata1", `MYSQL_PWD="${MARIADB_ROOT_PASSWORD:-$MYSQL_ROOT_PASSWORD}" `,
		"mariadb-dump" + mysqlDump, "mariadb -u root", " -N", whereMariaDB, "mysql", mariaDBScript},
	{"MySQL", "ibdata1", `MYSQL_PWD="$MYSQL_ROOT_PASSWORD" `,
		"mysqldump" + mysqlDump + withoutGTIDs, "mysql -u root", " -N", "select @@datadir;", "mysql", ""},
}

// Server is a database server on this machine.
type Server struct {
	*Kind
	Dir       string // contains its files
	Container string // "": it runs without Docker
	Err       error  // why coffer cannot reach it
	runAs     string
	variables string // for its commands
}

// command returns the arguments that run one of the commands of the server's Kind.
func (s Server) command(line string) []string {
	args := []string{"sh", "-c", s.variables + line}
	if s.Container != "" {
		return append([]string{"docker", "exec", "-i", s.Container}, args...)
	}
	return args
}

// query runs SQL on the server, and returns the values that it prints.
func (s Server) query(ctx context.Context, sql string) (string, error) {
	return output(ctx, s.runAs, strings.NewReader(sql), s.command(s.client+s.terse)...)
}

// Dump returns the settings that back up a dump of the server.
func (s Server) Dump() config.Folder {
	return config.Folder{Path: s.Dir + ".sql", Command: s.command(s.dump), User: s.runAs}
}

// Of returns the server whose dump f backs up. It is the reverse of [Server.Dump]. ok is false if f is any other folder
// or command.
func Of(f config.Folder) (s Server, ok bool) {
	s.Dir = strings.TrimSuffix(f.Path, ".sql")
	s.runAs = f.User

	// Guess the fields from the command, and then check that they give the same command. With Docker, it begins with
	// "docker exec -i CONTAINER". Its last argument is the variables, followed by the dump command.
	if len(f.Command) > 3 {
		s.Container = f.Command[3]
	}
	for _, s.Kind = range kinds {
		if len(f.Command) > 0 {
			s.variables = strings.TrimSuffix(f.Command[len(f.Command)-1], s.dump)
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

// inspectDir returns the owner of the server's folder, and the lines of PostgreSQL's postmaster.pid. ok says whether
// the folder has the file that marks a server of this kind. That file must belong to the owner of the folder.
// Otherwise, anybody could turn a shared folder into a server, and backups would leave it out.
func (s Server) inspectDir() (owner uint32, pidLines []string, ok bool) {
	d, err := osfs.Open(s.Dir)
	if err != nil {
		return 0, nil, false
	}
	defer d.Close()
	var dir, mark tree.Entry
	ok = d.Stat(".", &dir) == nil && d.Stat(s.mark, &mark) == nil && mark.UID == dir.UID
	b, _ := d.ReadSmall("postmaster.pid", 4096) // it may be a FIFO, or endless
	return dir.UID, strings.Split(string(b), "\n"), ok
}

// Find returns the running servers whose folders want accepts. Each server works in its folder, so Find looks at the
// processes, and reads no directory trees.
func Find(ctx context.Context, want func(dir string) bool) (all []Server) {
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
		// Only a process with the root folder of this machine counts as running without Docker. Otherwise, a container
		// could choose as which user of this machine commands run.
		if sameFile(process+"/root", "/") {
			candidates = append(candidates, Server{Dir: dir})
		}
		candidates = slices.DeleteFunc(candidates, func(s Server) bool {
			return !sameFile(s.Dir, process+"/cwd") || !want(s.Dir)
		})
		if s := reach(ctx, process, name, candidates); s.Kind != nil {
			all = append(all, s)
		}
	}
	return all
}

// mountedAt returns a possible server for each writable mount that contains dir, which is a path inside a container.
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

// reach returns the first candidate through which a running server answers. process is the server's folder in /proc,
// and name is the name of that process. Each candidate is tried with each kind of server. The answer must name the
// right folder, because the dump of another server must never replace these files.
//
// If none answers, reach returns the first one tried, with Err. Kind is nil if no candidate has the files of a server.
func reach(ctx context.Context, process, name string, candidates []Server) (first Server) {
	for _, s := range candidates {
		for _, s.Kind = range kinds {
			owner, pidLines, ok := s.inspectDir()
			if !ok {
				continue
			}
			if s.Container != "" {
				s.variables = s.login
			} else if len(pidLines) > 5 {
				// PostgreSQL has written its port to pidLines[3], and the folder of its socket to pidLines[4]. With
				// PGREQUIREPEER, no other user can answer while the server is stopped.
				s.runAs = cmp.Or(osfs.UserName(owner), "nobody")
				s.variables = "PGHOST=" + human.ShellWord(pidLines[4]) + " PGPORT=" + human.ShellWord(pidLines[3]) +
					" PGREQUIREPEER=" + human.ShellWord(s.runAs) + " "
			}

			var dir string
			dir, s.Err = s.query(ctx, s.dirQuery)
			if s.Err == nil && sameFile(process+"/root/"+dir, s.Dir) {
				return s
			} else if s.Err == nil {
				s.Err = errors.New("another server answers in its place")
			}

			// MariaDB and MySQL have the same mark. Without an answer, only the name of the process tells them apart.
			mistaken := name == "mysqld" && first.Kind != nil && first.Name == "MariaDB"
			if first.Kind == nil || mistaken {
				first = s
			}
		}
	}
	return first
}

// sameFile reports whether both paths lead to the same existing file or folder.
func sameFile(a, b string) bool {
	x, errX := os.Stat(a)
	y, errY := os.Stat(b)
	return errX == nil && errY == nil && os.SameFile(x, y)
}
