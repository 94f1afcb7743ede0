package apps

import (
	"context"
	_ "embed" // for the scripts
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
)

// The shell script of a rehearsal is scriptPrelude, followed by the script for the kind of server. try.sh describes its
// arguments and its output.
var (
	//go:embed try.sh
	scriptPrelude string
	//go:embed postgres.sh
	postgresScript string
	//go:embed mariadb.sh
	mariaDBScript string
)

// ErrRefused means that an empty server could not load a dump.
var ErrRefused = errors.New("an empty server refuses the dump")

// Rehearse loads a dump of size bytes into a new, empty server, and returns the number of its tables. It uses the
// installed programs, or the image of the server's container without a network. Errors other than [ErrRefused] say
// nothing about the dump.
func (s Server) Rehearse(ctx context.Context, dump io.Reader, size int64) (tables int, err error) {
	if s.rehearsal == "" {
		return 0, fmt.Errorf("coffer cannot start %s", s.Name)
	}

	// Some extensions of PostgreSQL need their libraries from the start. So the new server loads those of the real one.
	var preload string
	if s.rehearsal == postgresScript {
		if preload, err = s.query(ctx, "show shared_preload_libraries;"); err != nil {
			return 0, err
		}
	}

	// The script gets two arguments after its own name, "sh". The first is the free space that it demands for the new
	// server, in KiB: three times the size of the dump. The second lists the libraries.
	runAs := s.runAs
	args := []string{"sh", "-c", scriptPrelude + s.rehearsal, "sh", strconv.FormatInt(3*size/1024, 10), preload}
	if s.Container != "" {
		// The script runs in a temporary container with the same image.
		image, err := output(ctx, runAs, nil, "docker", "container", "inspect", "--format", "{{.Image}}", s.Container)
		if err != nil {
			return 0, err
		}
		args = append([]string{"docker", "run", "--rm", "-i", "--network", "none", "--user", s.serverUser,
			"--entrypoint", "sh", image}, args[1:]...)
	} else if runAs == "" && os.Geteuid() == 0 {
		// The new server must not run as root, so it runs as the usual user of such servers.
		runAs = s.serverUser
	}

	// The script reads the dump. It prints the number of tables, or "refused:" and the server's error.
	out, err := output(ctx, runAs, dump, args...)
	if why, ok := strings.CutPrefix(out, "refused:"); ok {
		return 0, fmt.Errorf("%w:%s", ErrRefused, why)
	} else if err != nil {
		return 0, err
	}
	return strconv.Atoi(out)
}
