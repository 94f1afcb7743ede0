package apps

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// Container holds the relevant fields of the output of "docker inspect".
type Container struct {
	Name   string
	Config struct{ Labels map[string]string }
	Mounts []struct {
		Source, Destination string
		RW                  bool
	}
}

// Containers lists all Docker containers, including stopped ones.
func Containers(ctx context.Context) (all []Container, err error) {
	out, err := output(ctx, "", nil, "docker", "ps", "--all", "--quiet")
	if err != nil || out == "" {
		return nil, err
	}

	inspect := append([]string{"docker", "container", "inspect"}, strings.Fields(out)...)
	out, err = output(ctx, "", nil, inspect...)
	if err == nil {
		err = json.Unmarshal([]byte(out), &all)
	}
	// Docker prints each name with a leading slash.
	for i := range all {
		all[i].Name = strings.TrimPrefix(all[i].Name, "/")
	}
	return all, err
}

// Project returns the name and the folder of the container's Compose project, or "".
func (c *Container) Project() (name, dir string) {
	return c.Config.Labels["com.docker.compose.project"], c.Config.Labels["com.docker.compose.project.working_dir"]
}

// systemFolder matches host directories that containers mount but that hold no application data.
var systemFolder = regexp.MustCompile(`^/((dev|etc|proc|run|sys)(/|$)|$)`)

// systemFile matches the programs, libraries and time zones that containers borrow from the host, such as /usr/bin/docker.
var systemFile = regexp.MustCompile(`^(/usr(/local)?)?/(s?bin|lib(32|64|exec)?|share/zoneinfo)/`)

// Folders returns the folders and regular files of this machine that the container mounts for writing, except those of the
// system, such as /etc. It includes mounts that this user may not examine, as Docker's named volumes are for all but root.
func (c *Container) Folders() (all []string) {
	for _, m := range c.Mounts {
		if m.RW && filepath.IsAbs(m.Source) && mayHoldData(m.Source) {
			all = append(all, m.Source)
		}
	}
	return all
}

// mayHoldData reports whether the source of a mount may hold an application's data.
func mayHoldData(source string) bool {
	real, err := filepath.EvalSymlinks(source)
	if err != nil {
		return errors.Is(err, fs.ErrPermission) && !systemFolder.MatchString(source)
	}
	info, err := os.Stat(real)
	if err != nil || systemFolder.MatchString(real) {
		return false
	}

	// A file in /etc may be a link to another place, as /etc/localtime is.
	return info.IsDir() || (info.Mode().IsRegular() && !systemFolder.MatchString(source) && !systemFile.MatchString(real))
}
