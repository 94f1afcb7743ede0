package restic

import (
	"errors"
	"fmt"
	"net/url"
	"strings"

	"coffer/internal/errhint"
)

// ParseLocation interprets the location of a repository as restic's --repo does, and also accepts a bucket's plain URL.
// It returns either a local directory or an address in the form of coffer's targets.
//
// An error never repeats the location, because it may contain a password.
func ParseLocation(location string) (dir, address string, err error) {
	scheme, rest, _ := strings.Cut(location, ":")
	if scheme == location {
		return location, "", nil
	}

	switch scheme {
	case "local":
		if rest == "" {
			return "", "", errors.New("a folder is local:PATH")
		}
		return rest, "", nil
	case "s3":
		if strings.HasPrefix(rest, "http://") || strings.HasPrefix(rest, "https://") {
			return "", rest, nil
		}
		return "", "https://" + strings.TrimPrefix(rest, "//"), nil
	case "sftp":
		address, err := sftpAddress(rest)
		return "", address, err
	case "rest":
		return "", "", errhint.With(errors.New("importing from a REST server is not supported"),
			"Import the server's data folder instead, for example as sftp:HOST:/PATH.")
	case "azure", "b2", "gs", "swift":
		return "", "", errhint.With(fmt.Errorf("addresses that start with %q are not supported", scheme+":"),
			`Set up a remote with "rclone config", and import rclone:REMOTE:PATH.`)
	}

	if scheme == "rclone" || strings.HasPrefix(rest, "//") {
		return "", location, nil
	}

	// The path contains a colon, for example after a drive letter.
	return location, "", nil
}

// sftpAddress converts what follows "sftp:", which is [USER@]HOST:PATH or //[USER@]HOST[:PORT]/PATH. In both forms, a
// PATH that does not start with a slash of its own is in the home folder.
func sftpAddress(rest string) (string, error) {
	u := &url.URL{Scheme: "sftp"}
	var dir string
	if strings.HasPrefix(rest, "//") {
		if parsed, err := url.Parse("sftp:" + rest); err == nil {
			u = parsed
			dir = strings.TrimPrefix(u.Path, "/")
		}
	} else {
		u.Host, dir, _ = strings.Cut(rest, ":")

		// A user name may contain an @, too.
		if i := strings.LastIndex(u.Host, "@"); i >= 0 {
			u.User = url.User(u.Host[:i])
			u.Host = u.Host[i+1:]
		}
	}
	if u.Host == "" || dir == "" {
		return "", errors.New("a repository on a server is sftp:USER@HOST:PATH or sftp://USER@HOST:PORT//PATH")
	}

	u.Path = dir
	if !strings.HasPrefix(dir, "/") {
		u.Path = "/~/" + strings.TrimPrefix(dir, "~/")
	}
	return u.String(), nil
}
