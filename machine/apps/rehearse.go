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

var (
	//go:embed try.sh
	tryAny string
	//go:embed postgres.sh
	tryPostgres string
	//go:embed mariadb.sh
	tryMariaDB string
)

// ErrRefused means that an empty server could not load a dump.
var ErrRefused = errors.New("an empty server refuses the dump")

// Rehearse loads a dump of size bytes into a new, empty server, and returns the number of its tables. It uses the
// installed programs, or the image of the server's container without a network. Errors other than [ErrRefused] say
// nothing about the dump.
func (s Server) Rehearse(ctx context.Context, dump io.Reader, size int64) (tables int, err error) {
	if s.try == "" {
		return 0, fmt.Errorf("coffer cannot start %s", s.Name)
	}
	var preload string
	if s.try == tryPostgres { // some extensions need their libraries from the start
		if preload, err = s.query(ctx, "show shared_preload_libraries;"); err != nil {
			return 0, err
		}
	}
	user := s.runAs
	args := []string{"sh", "-c", tryAny + s.try, "sh", strconv.FormatInt(3*size/1024, 10), preload}
	if s.Container != "" {
		image, err := output(ctx, user, nil, "docker", "container", "inspect", "--format", "{{.Image}}", s.Container)
		if err != nil {
			return 0, err
		}
		args = append([]string{"docker", "run", "--rm", "-i", "--network", "none", "--user", s.user, "--entrypoint",
			"sh", image}, args[1:]...)
	} else if user == "" && os.Geteuid() == 0 {
		user = s.user
	}
	out, err := output(ctx, user, dump, args...)
	if why, ok := strings.CutPrefix(out, "refused:"); ok {
		return 0, fmt.Errorf("%w:%s", ErrRefused, why)
	} else if err != nil {
		return 0, err
	}
	return strconv.Atoi(out)
}
