package database

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"coffer/backup/osfs"
	"coffer/internal/config"
	"coffer/internal/human"
)

// Kind is a kind of database server. Its commands are parts of shell lines.
type Kind struct {
	Name   string
	mark   string // a file in the folder of each server
	login  string // variables for the commands in a container of the official image
	dump   string // prints all databases
	client string // runs the SQL on its standard input
	terse  string // options with which client prints only values
	where  string // SQL that prints the folder of the server
	user   string // of a server in a container
	try    string // see [Server.Rehearse]; "": there is no rehearsal
}

const mysqlDump = " -u root --single-transaction --all-databases --routines --events --flush-privileges"

var kinds = []*Kind{
	{"PostgreSQL", "global/pg_control", `PGUSER="${POSTGRES_USER:-postgres}" `,
		"pg_dumpall --clean --if-exists", "psql -d postgres", " -wXAt", "show data_directory;", "postgres", tryPostgres},
	{"MariaDB", "ibdata1", `MYSQL_PWD="${MARIADB_ROOT_PASSWORD:-$MYSQL_ROOT_PASSWORD}" `,
		"mariadb-dump" + mysqlDump, "mariadb -u root", " -N", "select @@datadir;", "mysql", tryMariaDB},
	{"MySQL", "ibdata1", `MYSQL_PWD="$MYSQL_ROOT_PASSWORD" `,
		"mysqldump" + mysqlDump, "mysql -u root", " -N", "select @@datadir;", "mysql", ""},
}

// Run runs a program as a user, and returns its output without spaces at both ends. "" is the current user. in may
// be nil.
type Run func(ctx context.Context, user string, in io.Reader, args ...string) (string, error)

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

func (s Server) query(ctx context.Context, run Run, sql string) (string, error) {
	return run(ctx, s.runAs, strings.NewReader(sql), s.command(s.client+s.terse)...)
}

// Dump returns the settings that back up a dump of the server.
func (s Server) Dump() config.Folder {
	return config.Folder{Path: s.Dir + ".sql", Command: s.command(s.dump), User: s.runAs}
}

// Of is the reverse of [Server.Dump]. ok is false for all other settings.
func Of(f config.Folder) (s Server, ok bool) {
	s.Dir, s.runAs = strings.TrimSuffix(f.Path, ".sql"), f.User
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
	_, err := os.Stat(filepath.Join(s.Dir, s.mark))
	return err == nil
}

// Load returns the shell line that loads a dump from its standard input into the server.
func (s Server) Load() string {
	args := s.command(s.client)
	if s.runAs != "" {
		args = append([]string{"runuser", "-u", s.runAs, "--"}, args...)
	}
	for i := range args {
		args[i] = human.ShellWord(args[i])
	}
	return strings.Join(args, " ")
}

// Find returns the running servers whose folders want accepts. Each server works in its folder, so Find looks at the
// processes, and reads no directory trees.
func Find(ctx context.Context, run Run, want func(dir string) bool) (all []Server) {
	var seen []string
	var containers []Container
	names, _ := filepath.Glob("/proc/[0-9]*/comm")
	for _, file := range names {
		name, _ := os.ReadFile(file)
		process := filepath.Dir(file)
		if !slices.Contains([]string{"postgres\n", "postmaster\n", "mariadbd\n", "mysqld\n"}, string(name)) {
			continue
		}
		dir, err := os.Readlink(process + "/cwd")
		if err != nil || slices.ContainsFunc(seen, func(p string) bool { return same(p+"/cwd", process+"/cwd") }) {
			continue
		}
		if seen = append(seen, process); len(seen) == 1 {
			containers, _ = Containers(ctx, run) // most machines have no Docker
		}
		var ways []Server
		for _, c := range containers {
			for _, m := range c.Mounts {
				if rest, ok := strings.CutPrefix(dir+"/", m.Destination+"/"); ok {
					ways = append(ways, Server{Dir: filepath.Join(m.Source, rest), Container: c.Name})
				}
			}
		}
		ways = slices.DeleteFunc(append(ways, Server{Dir: dir}), func(s Server) bool { return !same(s.Dir, process+"/cwd") || !want(s.Dir) })
		if s := reach(ctx, run, process, ways); s.Kind != nil {
			all = append(all, s)
		}
	}
	return all
}

// reach returns the first way on which the server with a process answers. It asks for the folder of the server, because
// the dump of another server must never replace these files. If no way works, it returns the first one, with Err.
func reach(ctx context.Context, run Run, process string, ways []Server) (first Server) {
	for _, s := range ways {
		for _, s.Kind = range kinds {
			if !s.Exists() {
				continue
			}
			if s.Container != "" {
				s.variables = s.login
			} else if pid, _ := os.ReadFile(filepath.Join(s.Dir, "postmaster.pid")); strings.Count(string(pid), "\n") > 4 {
				lines := strings.Split(string(pid), "\n")
				owner, _ := osfs.Stat(filepath.Join(s.Dir, "postmaster.pid"))
				s.runAs, s.variables = cmp.Or(osfs.UserName(owner.UID), "nobody"), "PGHOST="+human.ShellWord(lines[4])+" PGPORT="+human.ShellWord(lines[3])+" "
			}
			var dir string
			if dir, s.Err = s.query(ctx, run, s.where); s.Err == nil && same(process+"/root/"+dir, s.Dir) {
				return s
			} else if s.Err == nil {
				s.Err = errors.New("another server answers in its place")
			}
			if first.Kind == nil {
				first = s
			}
		}
	}
	return first
}

func same(a, b string) bool {
	x, errX := os.Stat(a)
	y, errY := os.Stat(b)
	return errX == nil && errY == nil && os.SameFile(x, y)
}
