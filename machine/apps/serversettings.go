package apps

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"

	"coffer/backup/osfs"
	"coffer/backup/tree"
)

// settingsName matches the configuration files in a data directory, such as pg_hba.conf and mysqld-auto.cnf.
var settingsName = regexp.MustCompile(`^[\w.-]+\.(conf|cnf)$`)

// maxSettingsSize is the size limit for one configuration file.
const maxSettingsSize = 1 << 20

// settingsAppendix returns the configuration files in the server's data directory as SQL comments of the form
// "-- FILE: LINE", or "" if there are none. The text ends with trailer, so that a dump still looks complete with it.
//
// A dump replaces the whole directory in the backups, but lacks these files. Backing them up under their own paths would
// break a recovery, because a server refuses to initialize a directory that is not empty.
func (s Server) settingsAppendix(trailer string) string {
	owner, _, exists := s.inspectDir()
	if !exists {
		return "" // the directory is not excluded in that case; see [IncludeUndumped]
	}

	var text strings.Builder
	comment := func(name, content string) {
		// psql ends a comment at a carriage return, too, and MariaDB's client refuses a NUL unless it is in binary mode.
		for line := range strings.FieldsFuncSeq(content, func(r rune) bool { return r == '\n' || r == '\r' || r == 0 }) {
			// The templates' own comments would outweigh a small database, and hide that its dump has shrunk.
			if trimmed := strings.TrimSpace(line); trimmed != "" && trimmed[0] != '#' {
				fmt.Fprintf(&text, "-- %s: %s\n", name, line)
			}
		}
	}

	// The databases matter more than their settings, so an error does not fail the dump.
	if err := readSettings(s.Dir, owner, comment); err != nil {
		comment("not saved", err.Error())
	}
	if text.Len() == 0 {
		return ""
	}
	return "\n-- coffer has appended the settings in the data directory, which a load does not apply.\n" + text.String() + trailer + "\n"
}

// readSettings passes each configuration file in dir to found, and continues after errors.
func readSettings(dir string, owner uint32, found func(name, content string)) error {
	d, err := osfs.Open(dir)
	if err != nil {
		return err
	}
	defer d.Close()

	names, failed := d.Names()
	for _, name := range names {
		if !settingsName.MatchString(name) {
			continue
		}
		content, err := readOwnFile(d, name, owner)
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", name, err))
			continue
		}
		found(name, content)
	}
	return failed
}

// readOwnFile reads a regular file. It refuses symlinks, and hard links to files that do not belong to owner, because the
// server's user could plant one to a secret of root's, which a load would then send to the server.
func readOwnFile(d *osfs.Dir, name string, owner uint32) (string, error) {
	f, err := d.File(name)
	if err != nil {
		return "", err
	}
	defer f.Close()

	var e tree.Entry
	if err := f.Stat(&e); err != nil {
		return "", err
	}
	switch {
	case e.Type != tree.File || (e.UID != owner && e.Flags&tree.Linked != 0):
		return "", errors.New("it is not a file of the server")
	case e.Size > maxSettingsSize:
		return "", errors.New("it is too large")
	}

	content, err := io.ReadAll(io.LimitReader(f, maxSettingsSize))
	return string(content), err
}
