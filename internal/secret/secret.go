// Package secret reads secrets and CA certificates from files, as people save and paste them.
package secret

import (
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"coffer/internal/textfile"
)

// Credentials is the path prefix of secrets that systemd passes to the service with LoadCredential=.
const Credentials = "$CREDENTIALS_DIRECTORY/"

// Read returns the content of file with surrounding whitespace trimmed. It rejects files that other users can read,
// except for systemd credentials, whose directory is private.
func Read(file string) (string, error) {
	file, credential, err := resolve(file)
	if err != nil {
		return "", err
	}

	f, err := os.Open(file)
	if err != nil {
		return "", err
	}
	defer f.Close()

	info, err := f.Stat()
	if err != nil {
		return "", err
	}
	if Exposed(info, 0o077) && !credential {
		return "", fmt.Errorf("%s: mode %v lets others read it", file, info.Mode().Perm())
	}

	text, err := ReadText(f)
	if err != nil {
		return "", fmt.Errorf("%s: %w", file, err)
	}

	text = strings.TrimSpace(text)
	if text == "" {
		return "", errors.New(file + " is empty")
	}
	return text, nil
}

// resolve expands a leading "$CREDENTIALS_DIRECTORY/" in the path of a secret file. It also reports whether the file
// is in systemd's credentials directory.
func resolve(file string) (path string, credential bool, err error) {
	dir := os.Getenv("CREDENTIALS_DIRECTORY")
	name, named := strings.CutPrefix(file, Credentials)
	if !named {
		return file, dir != "" && filepath.Dir(file) == filepath.Clean(dir), nil
	}
	if dir == "" {
		return "", false, fmt.Errorf("%s: systemd provided no credentials", file)
	}
	return filepath.Join(dir, filepath.Base(name)), true, nil
}

// RootCAs reads the CA certificates to trust from a PEM file. If file is empty, it returns nil, which selects the
// system roots.
func RootCAs(file string) (*x509.CertPool, error) {
	if file == "" {
		return nil, nil
	}

	pem, err := textfile.Read(file)
	if err != nil {
		return nil, err
	}
	all := x509.NewCertPool()
	if !all.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("%s contains no certificate", file)
	}
	return all, nil
}

// Exposed reports whether a file's mode has any of the permission bits in mask. It returns false on Windows, where
// files have no mode and user directories are private.
func Exposed(info os.FileInfo, mask os.FileMode) bool {
	return runtime.GOOS != "windows" && info.Mode().Perm()&mask != 0
}

// UndoFSGroup takes all permissions from the group of a file or folder that the group may write to. Kubernetes grants
// them on the whole volume each time it starts a pod with fsGroup, after which [Read] would reject every secret.
// Symlinks and missing files are ignored.
func UndoFSGroup(path string) error {
	info, err := os.Lstat(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if info.Mode()&os.ModeSymlink != 0 || !Exposed(info, 0o020) {
		return nil
	}
	return os.Chmod(path, info.Mode()&^0o070)
}
