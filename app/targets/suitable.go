package targets

import (
	"context"
	"fmt"
	"path/filepath"

	"coffer/app/op"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/errhint"
)

// The explanation that precedes the choice of a disk with NTFS.
const (
	ntfsRisk   = "On Linux, a pulled cable or a power cut during a backup can destroy finished backups on NTFS."
	ntfsRemedy = "To make the disk safe, copy its files elsewhere and format it, for example with the app Disks. " +
		"Choose exFAT if Windows or macOS has to read it, and otherwise ext4. Formatting erases the disk, so coffer does not do it."
)

// RefuseNTFS returns an error with an explanation if the new target t is on NTFS under Linux. override says how to accept that.
func RefuseNTFS(t config.Target, override string) error {
	if !usesNTFS(t) {
		return nil
	}
	return errhint.Advise(op.Usagef("%q uses NTFS", t.Name), advice.Say(ntfsRisk).Say(ntfsRemedy).Say(override))
}

// ConfirmNTFS reports whether the new target t may be used. If it is on NTFS under Linux, that needs the user's choice, so
// ConfirmNTFS asks for it, or fails if it may not prompt.
func ConfirmNTFS(ctx context.Context, s *op.Session, t config.Target, mayPrompt bool) (bool, error) {
	if err := RefuseNTFS(t, "To use it as it is, add --allow-ntfs."); err == nil || !mayPrompt {
		return err == nil, err
	}
	question := fmt.Sprintf("Back up to %q although it uses NTFS?\n%s\n%s", t.Name, ntfsRisk, ntfsRemedy)
	return s.ConfirmRisky(ctx, "Use it with NTFS", "Choose another place", question)
}

func usesNTFS(t config.Target) bool {
	dir := t.Dir()
	if dir == "" || config.OnShare(dir) {
		return false
	}
	if _, real, err := config.ExistingPrefix(dir); err == nil {
		dir = real
	}
	return disk.IsFragile(dir)
}

// RefuseOwnSource returns an error if the user has chosen one of the backed-up folders as the place of t, which must come from
// a [Connector]. The backups would be lost together with that folder.
func RefuseOwnSource(t config.Target, folders []config.Folder) error {
	chosen := t.Dir()
	if chosen == "" {
		return nil
	}
	if t.InSubfolder {
		chosen = filepath.Dir(chosen)
	}

	for _, f := range folders {
		if !f.OnDisk() {
			continue
		}
		if rel, _ := config.Within(op.Absolute(f.Path), chosen); rel == "." {
			return errhint.With(op.Usagef("%s cannot hold its own backups, because they would be lost with it", config.FolderName(chosen)),
				"Choose another disk or a bucket. If you really want them there, create a folder in it and choose that.")
		}
	}
	return nil
}
