package apps

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	_ "embed" // for the script
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"coffer/internal/errhint"
	"coffer/internal/human"
)

// ErrPartlyLoaded indicates that a load failed after it may have modified the server.
var ErrPartlyLoaded = errors.New("the server's data may now be incomplete")

// ErrUnrestricted means that a PostgreSQL dump does not turn on psql's restricted mode, which pg_dumpall has done since
// releases 13.22, 14.19, 15.14, 16.10 and 17.6.
var ErrUnrestricted = errors.New("this dump is from a pg_dumpall older than August 2025, " +
	"so psql would let it read files and run commands")

// Identify connects to the database server and returns a description of it for the user.
//
// The boolean reports that the wrong server responded: s.Dir holds a database, but the server uses a different
// directory. If s.Dir holds none, as on a new machine, any directory is accepted. Servers in containers are not
// checked.
func (s Server) Identify(ctx context.Context) (name string, other bool, err error) {
	dir, err := s.query(ctx, s.dirQuery)
	if err != nil {
		return "", false, fmt.Errorf("connecting to the %s server: %w", s.Name, err)
	}
	if dir == "" {
		return "", false, fmt.Errorf("the server that responded is not %s", s.Name)
	}

	other = s.Container == "" && s.Exists() && !sameFile(dir, s.Dir)
	return fmt.Sprintf("the %s server in %s", s.Name, cmp.Or(s.Container, dir)), other, nil
}

// Load replaces the data in the server with a dump, and stops at the first error. Unless the error is
// [ErrPartlyLoaded], the server is unchanged.
//
// The client can neither read files nor run commands for the dump, but the server executes all of it as a superuser.
func (s Server) Load(ctx context.Context, dump *io.SectionReader) error {
	// A dump starts by deleting data, so first make sure that all of it is readable.
	var checker OutputChecker
	_, err := io.Copy(&checker, io.NewSectionReader(dump, 0, dump.Size()))
	if err = cmp.Or(err, checker.Err()); err != nil {
		return fmt.Errorf("reading the dump: %w", err)
	}

	runAs := s.runAs
	client := s.command(s.client + " --skip-force --max-allowed-packet=1G")
	var replacements map[string]string
	if s.testScript == postgresScript {
		if !bytes.HasPrefix(checker.head, []byte(restrictedHeader)) {
			return ErrUnrestricted
		}
		if runAs, client, err = s.confinedPsql(ctx); err != nil {
			return fmt.Errorf("starting psql: %w", err)
		}
		if replacements, err = s.preparePostgres(ctx); err != nil {
			return err
		}
	}

	// If the client exits before consuming the whole dump, the writer fails.
	out, in := io.Pipe()
	var writer errgroup.Group
	writer.Go(func() error {
		defer in.Close()
		return replaceStatements(in, dump, replacements)
	})
	clientErr := runUnlimited(ctx, runAs, client, out, io.Discard)
	out.Close()
	writeErr := writer.Wait()
	if err := cmp.Or(clientErr, writeErr); err != nil {
		return fmt.Errorf("%w: %s", ErrPartlyLoaded, cmp.Or(serverError.FindString(err.Error()), err.Error()))
	}
	return nil
}

// ClientLine returns a shell command that passes its standard input to the server, as the user who dumps it. Unlike
// [Server.Load], it does not confine psql.
func (s Server) ClientLine() string {
	// The line is shown to the user, who may have added a password to the settings.
	if strings.Contains(s.env, "PGPASSWORD") {
		return "psql"
	}

	args := s.command(s.client)
	if s.runAs != "" && os.Geteuid() == 0 {
		args = asUser(s.runAs, args)
	}
	for i, arg := range args {
		args[i] = human.ShellWord(arg)
	}
	return strings.Join(args, " ")
}

// restrictedHeader begins a dump that turns off psql's own commands. They stay off until a line repeats the random key
// that follows, which database users cannot predict.
const restrictedHeader = "--\n-- PostgreSQL database cluster dump\n--\n\n\\restrict "

//go:embed psql.sh
var psqlScript string

// confinedPsql returns the user and the arguments with which psql loads a dump, and verifies that they reach the server.
func (s Server) confinedPsql(ctx context.Context) (runAs string, args []string, err error) {
	args = s.command("PGAPPNAME=coffer sh -c " + human.ShellWord(psqlScript) +
		" psql -d postgres -wXq -v ON_ERROR_STOP=1 -v VERBOSITY=terse")
	runAs = s.unprivilegedUser()

	// The default user of most images is root, so use the owner of the data directory.
	if s.Container != "" {
		dir, err := s.query(ctx, s.dirQuery)
		if err != nil {
			return "", nil, err
		}
		owner, err := output(ctx, s.runAs, nil, s.command("stat -Lc %u:%g -- "+human.ShellWord(dir))...)
		if err != nil {
			return "", nil, err
		}
		runAs = s.runAs
		args = slices.Insert(args, slices.Index(args, "exec")+1, "--user", owner)
	}

	_, err = output(ctx, runAs, nil, args...)
	return runAs, args, err
}

// serverError extracts the error message from a client's output, which may also echo a statement and its data.
var serverError = regexp.MustCompile(`ERROR(:| \d+).*`)

const (
	// otherClientsQuery prints the databases that other programs use.
	otherClientsQuery = `select string_agg(distinct datname, ', ') from pg_stat_activity
		where backend_type = 'client backend' and application_name <> 'coffer';`

	// roleStatementsQuery prints the lines with which a dump would recreate the existing roles.
	roleStatementsQuery = `select format(E'DROP ROLE IF EXISTS %I;\nCREATE ROLE %1$I;', rolname) from pg_roles
		where rolname !~ '[[:cntrl:]]';`

	// templateNamesQuery prints the names of template databases, as a dump writes them.
	templateNamesQuery = `select quote_ident(datname) from pg_database where datistemplate and datname !~ '[[:cntrl:]]';`

	earthdistance = "CREATE EXTENSION IF NOT EXISTS earthdistance WITH SCHEMA public;"
)

// replacementsInDatabases sets the search path needed by indexes that use the earthdistance extension. Other
// databases keep the safer empty path.
var replacementsInDatabases = map[string]string{earthdistance + "\n": earthdistance + " SET search_path = public;\n"}

// preparePostgres returns the edits needed to load a pg_dumpall dump into this server. The map gives a replacement for
// each line that would otherwise fail. It returns an error if other clients are connected, because the dump drops and
// recreates the databases.
func (s Server) preparePostgres(ctx context.Context) (map[string]string, error) {
	inUse, err := s.query(ctx, otherClientsQuery)
	if err != nil {
		return nil, fmt.Errorf("listing the server's clients: %w", err)
	}
	if inUse != "" {
		return nil, errhint.With(fmt.Errorf("other programs are using these databases: %s", inUse),
			"Stop them and try again. Nothing was changed.")
	}

	replacements := map[string]string{
		// An earlier load may have failed right after this line, for example because a locale was missing.
		"DROP DATABASE template1;\n": "DROP DATABASE IF EXISTS template1;\n",
	}

	// A template cannot be dropped.
	templates, err := s.query(ctx, templateNamesQuery)
	if err != nil {
		return nil, fmt.Errorf("listing the server's templates: %w", err)
	}
	for name := range strings.SplitSeq(templates, "\n") {
		drop := "DROP DATABASE IF EXISTS " + name + ";\n"
		replacements[drop] = "ALTER DATABASE " + name + " IS_TEMPLATE false; " + drop
	}

	// Neither the current role nor the owner of another database can be dropped. The dump sets their attributes
	// anyway.
	roles, err := s.query(ctx, roleStatementsQuery)
	if err != nil {
		return nil, fmt.Errorf("listing the server's roles: %w", err)
	}
	for statement := range strings.Lines(roles + "\n") {
		replacements[statement] = "\n"
	}
	return replacements, nil
}

// replaceStatements copies an SQL dump to the writer, replacing whole lines according to the map. It never modifies
// table rows, and never writes a partial line after a read error.
//
// At the first \connect line, it switches to the fixed map [replacementsInDatabases], because the caller's lines could
// also occur inside function bodies.
func replaceStatements(to io.Writer, dump io.Reader, replacements map[string]string) error {
	const buffer = 1 << 20
	r := bufio.NewReaderSize(dump, buffer)
	w := bufio.NewWriterSize(to, buffer)
	inRows := false
	for {
		line, readErr := r.ReadString('\n')
		if readErr != nil && readErr != io.EOF {
			return errors.Join(fmt.Errorf("reading the dump: %w", readErr), w.Flush())
		}

		if inRows {
			inRows = line != "\\.\n"
		} else {
			inRows = strings.HasSuffix(line, " FROM stdin;\n")
			line = cmp.Or(replacements[line], line)
			if strings.HasPrefix(line, `\connect `) {
				replacements = replacementsInDatabases
			}
		}

		if _, err := w.WriteString(line); err != nil {
			return err
		}
		if readErr == io.EOF {
			return w.Flush()
		}
	}
}
