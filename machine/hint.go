package machine

import (
	"errors"

	"coffer/backup/snapshot"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/errhint"
	"coffer/keyring"
	"coffer/upstream"
	"coffer/upstream/layout"
	"coffer/vault/client"
)

// HintOf is like [errhint.Of], for an error that may come from the engine, a target, the key file or the vault. Those
// packages know nothing about commands, so it supplies the advice for those of their errors whose remedy is one.
func HintOf(err error) advice.Hint {
	var remedy advice.Hint
	switch {
	case errors.Is(err, upstream.ErrWriteProtected):
		remedy = advice.Do("The disk may be failing, so replace it", action.MoveTarget)
	case errors.Is(err, layout.ErrDownload):
		remedy = advice.Do("Move its backups to another place", action.MoveTarget)
	case errors.Is(err, snapshot.ErrUndeletedDamaged):
		remedy = advice.Do("To see what is missing", action.Repair)
	case errors.Is(err, keyring.ErrKeyFileDamaged):
		remedy = advice.Do("Rename this file, then recover the key", action.Recover)
	case errors.Is(err, client.ErrFileDamaged):
		remedy = advice.Do("Move this file aside, then enter a new invitation or your server's pairing code", action.JoinVault)
	case errors.Is(err, client.ErrKeyMisused):
		remedy = advice.Do("Replace your key", action.ReplaceKey).Say("Then ask your friends for new invitations.")
	case errors.Is(err, client.ErrServerNeeded):
		remedy = advice.Do("A password moves to new servers only while its owner's computer is on, so wait for that, or move "+
			"the old server to the new computer", action.ExplainExport).
			Say("To abandon these passwords, turn off the old server and enter the pairing code again.")
	}
	return errhint.Of(err).Or(remedy)
}

// MissingDiskHint returns what the user can do about a disk that is no longer mounted at path. The restore comes first,
// because the backups of the disk's files expire once it has been given up.
func MissingDiskHint(path string) advice.Hint {
	return advice.Say("Plug in, mount or unlock the disk.").
		Do("If it is gone, put its files in its place", action.Restore.For(path)).
		Do("Then stop waiting for it", action.DismissMissingDisk.For(path))
}

// ReasonOf returns the message of err for the user. If a target is unreachable, it omits the request that happened to
// notice that, which is of no help.
func ReasonOf(err error) string {
	if errors.Is(err, upstream.ErrUnavailable) {
		return errhint.Subject(err).Error()
	}
	return err.Error()
}
