package apps

import (
	"context"
	_ "embed" // for the scripts
	"errors"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
)

// The script for a restore test is scriptPrelude followed by the server-specific part. try.sh documents its arguments
// and output.
var (
	//go:embed try.sh
	scriptPrelude string
	//go:embed postgres.sh
	postgresScript string
	//go:embed mariadb.sh
	mariaDBScript string
)

// sandboxScript confines a restore test outside a container. A dump contains code that any database user may have
// written, and the temporary server runs it as a superuser who can write files and start programs.
//
//go:embed sandbox.sh
var sandboxScript string

// ErrDumpRejected means that an empty server could not load a dump.
var ErrDumpRejected = errors.New("an empty server rejected the dump")

// environmentError matches the errors that say nothing about a dump, because the temporary server has died, has run out of
// space or memory, or lacks a file that the real server has.
var environmentError = regexp.MustCompile(`(?i)ERROR 20\d\d |no space left|quota exceeded|is full|disk full|out of memory|` +
	`no such file or directory|read-only file system`)

// RestoreTest tests a dump of size bytes by loading it into a new, empty server, and returns the number of tables. It
// uses the installed binaries in a sandbox, or the server's container image with networking disabled, and loads nothing
// if neither is available. Only [ErrDumpRejected] indicates a problem with the dump itself.
func (s Server) RestoreTest(ctx context.Context, dump io.Reader, size int64) (tables int, err error) {
	if s.testScript == "" {
		return 0, fmt.Errorf("coffer cannot start %s", s.Name)
	}

	// Some PostgreSQL extensions must be preloaded, so copy that setting from the real server.
	var preload string
	if s.testScript == postgresScript {
		if preload, err = s.query(ctx, "show shared_preload_libraries;"); err != nil {
			return 0, err
		}
	}

	// After $0, the script takes the free space required in KiB (three times the size of the dump) and the libraries
	// to preload.
	runAs := s.runAs
	args := []string{"sh", "-c", scriptPrelude + s.testScript, "sh", strconv.FormatInt(3*size/1024, 10), preload}
	if s.Container != "" {
		// The script runs in a temporary container with the same image.
		image, err := output(ctx, runAs, nil, "docker", "container", "inspect", "--format", "{{.Image}}", s.Container)
		if err != nil {
			return 0, err
		}
		args = append([]string{"docker", "run", "--rm", "-i", "--network", "none", "--user", s.serverUser,
			"--entrypoint", "sh", image}, args[1:]...)
	} else {
		runAs = s.unprivilegedUser()
		args = append([]string{"sh", "-c", sandboxScript, "sh", s.program}, args...)
	}

	// The script reads the dump. It prints the number of tables, or "refused:" and the server's error.
	out, err := output(ctx, runAs, dump, args...)
	why, refused := strings.CutPrefix(out, "refused:")
	switch {
	case refused && why == "":
		return 0, errors.New("the client of the temporary server has failed without an SQL error")
	case refused && environmentError.MatchString(why):
		return 0, fmt.Errorf("the temporary server has failed:%s", why)
	case refused:
		return 0, fmt.Errorf("%w:%s", ErrDumpRejected, why)
	case err != nil:
		return 0, err
	}
	return strconv.Atoi(out)
}
