package history

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// InUse is a program that still has a file open after a restore has replaced the file.
type InUse struct {
	Program string `json:"program"`
	File    string `json:"file"` // name of one such file
}

// inUse finds the programs that still have a replaced file open, and names each program once. The restore has moved
// such files to the folder keptIn. If keptIn is "", it has deleted them at or below path. inUse needs the /proc of
// Linux.
func inUse(keptIn, path string) (all []InUse) {
	top, err := filepath.EvalSymlinks(cmp.Or(keptIn, path))
	if err != nil {
		return nil
	}

	open, _ := filepath.Glob("/proc/[0-9]*/fd/*")
	for _, fd := range open {
		file, _ := os.Readlink(fd)
		file, deleted := strings.CutSuffix(file, " (deleted)")
		below := strings.HasPrefix(file+"/", top+"/")
		wanted := keptIn != "" || deleted
		if !below || !wanted {
			continue
		}

		name, err := os.ReadFile(filepath.Join(fd, "../../comm"))
		u := InUse{strings.TrimSpace(string(name)), filepath.Base(file)}
		if err == nil && !slices.ContainsFunc(all, func(o InUse) bool { return o.Program == u.Program }) {
			all = append(all, u)
		}
	}
	return all
}
