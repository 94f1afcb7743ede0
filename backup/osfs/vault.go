package osfs

import (
	"encoding/json"
	"errors"
	"io"

	"coffer/backup/tree"
)

// VaultSettings is the name of the file that marks the folder of a vault server; see vault/PROTOCOL.md.
const VaultSettings = "server.json"

// ErrVaultServer means that a folder belongs to a vault server. A copy of it would keep keys that the server has
// destroyed, and would forget later guesses.
var ErrVaultServer = errors.New("a vault server keeps its keys here, which must never be backed up or restored")

// readableDir is an open directory: a [Dir] or a [tree.SourceDir].
type readableDir[F io.ReadCloser] interface {
	Stat(name string, e *tree.Entry) error
	File(name string) (F, error)
}

// IsVaultServer reports whether d is the folder of a vault server. It believes [VaultSettings] only if the folder's
// owner alone can have written that file, so that nobody can hide a shared folder from root's backup.
func IsVaultServer[F io.ReadCloser](d readableDir[F]) bool {
	var file, dir tree.Entry
	if d.Stat(VaultSettings, &file) != nil || file.Type != tree.File || file.InCloud || d.Stat("", &dir) != nil {
		return false
	}

	// With an ACL, the group's bits are the most that any other user is granted.
	const othersWrite = 0o022
	if file.UID != dir.UID || dir.UID == UnknownID || (file.Mode|dir.Mode)&othersWrite != 0 {
		return false
	}

	f, err := d.File(VaultSettings)
	if err != nil {
		return false
	}
	defer f.Close()

	// The file's name is common, but these fields together are not.
	var settings struct{ Format, Listen, HSM json.RawMessage }
	err = json.NewDecoder(io.LimitReader(f, 1<<20)).Decode(&settings)
	return err == nil && settings.Format != nil && settings.Listen != nil && settings.HSM != nil
}

// IsVaultServerAt is [IsVaultServer] for the directory at path.
func IsVaultServerAt(path string) bool {
	d, err := Open(path)
	if err != nil {
		return false
	}
	defer d.Close()
	return IsVaultServer(d)
}
