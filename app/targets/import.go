package targets

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"coffer/app/keys"
	"coffer/app/op"
	"coffer/backup"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/internal/restic"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/machine/recovery"
	"coffer/upstream/open"
)

// ImportCoffer copies the coffer snapshots at location, which use a different key, to each of m's targets.
func ImportCoffer(ctx context.Context, s *op.Session, m *machine.Machine, location, paperKey string, forgotten bool) error {
	key, err := keys.ReadPaperKey(s, paperKey)
	if err != nil {
		return err
	}
	from, err := parseTarget(location)
	if err != nil {
		return err
	}
	repos, err := recovery.OpenBackups(ctx, from, key)
	if err != nil {
		return err
	}

	return importTo(ctx, s, m, func(lock *machine.MaintenanceLock, to *backup.Repo, meter op.Meter) (catalog.CopyResult, error) {
		return catalog.Copy(ctx, lock, repos, to, forgotten, meter.Update)
	})
}

// importTo imports snapshots into each of m's targets and reports the results. For each target, it calls run with the
// repository that uses the newest key. It continues past a target that cannot be opened, but stops if run returns an
// error.
func importTo(
	ctx context.Context, s *op.Session, m *machine.Machine, run func(*machine.MaintenanceLock, *backup.Repo, op.Meter) (catalog.CopyResult, error),
) error {
	lock, err := s.LockMaintenance(ctx, m, "an import")
	if err != nil {
		return err
	}
	defer lock.Release()

	var failed error
	for _, t := range lock.Machine().Targets() {
		repo, err := t.Repositories().Newest(ctx)
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("nothing was imported to %q: %w", t.Name, err))
			continue
		}

		meter := s.Meter(t.Name)
		r, err := run(lock, repo, meter)
		t.Parity().Protect(ctx)
		meter.Stop()
		if err != nil {
			return errors.Join(failed, err)
		}

		imported := fmt.Sprintf("Imported %s to %q; %d were already there.",
			human.Count(len(r.Snapshots), "backup"), t.Name, r.Existing)
		failed = errors.Join(failed, s.ReportOutcome(imported, imported, copyGaps(r)))
		noteOtherMachines(s, repo, r.Snapshots)
	}
	return failed
}

// copyGaps describes the snapshots that a copy or import skipped or left incomplete.
func copyGaps(r catalog.CopyResult) (gaps []report.Gap) {
	for _, f := range r.Failed {
		gaps = append(gaps, report.Gap{Kind: report.Failed, Text: config.FolderName(f.Path) + ": " + f.Err})
	}

	keepOriginals := advice.Say("An attacker may have made these backups. If they are yours, keep the originals.")
	if r.AfterTheft > 0 {
		text := fmt.Sprintf("Not copied: %s that arrived after the theft.", human.Count(r.AfterTheft, "backup"))
		gaps = append(gaps, report.Gap{Kind: report.Failed, Text: text, Hint: keepOriginals})
	}
	if r.Untrusted > 0 {
		gaps = append(gaps, report.Gap{
			Kind: report.Failed,
			Text: fmt.Sprintf("Not copied: %s with an older key, but later than a backup with a newer key.",
				human.Count(r.Untrusted, "backup")),
			Hint: keepOriginals,
		})
	}
	if len(r.Partial) > 0 {
		gaps = append(gaps, report.Gap{
			Kind: report.Failed,
			Text: "Some of the earlier copies are missing files that could not be read.",
			Hint: advice.Do("To import them again, delete them first", action.Forget.For(r.Partial...)),
		})
	}
	return gaps
}

// noteOtherMachines says how to see imported backups that belong to other machines.
func noteOtherMachines(s *op.Session, repo *backup.Repo, imported []*snapshot.Snapshot) {
	own := repo.Own(imported)
	var hosts []string
	for _, snap := range imported {
		if !slices.Contains(own, snap) && !slices.Contains(hosts, snap.Host) {
			hosts = append(hosts, snap.Host)
			s.Suggest(advice.Do("To see the backups of "+human.ShellWord(snap.Host),
				action.ShowHistory.With(action.From(snap.Host))))
		}
	}
}

// ImportRestic copies the backups of the restic repository at location to each target of this machine. See
// [restic.ParseLocation] for the forms of location.
func ImportRestic(ctx context.Context, s *op.Session, m *machine.Machine, location, passwordFile string) error {
	files, release, err := resticFiles(ctx, location)
	if err != nil {
		return err
	}
	defer release()

	passwordFile = cmp.Or(passwordFile, os.Getenv("RESTIC_PASSWORD_FILE"))
	password, err := s.ReadPassword(ctx, passwordFile, "Password for the restic repository")
	if err != nil {
		return err
	}

	// Like restic, trim a password from a file, but not a typed one.
	if passwordFile != "" {
		password = strings.TrimSpace(password)
	}
	from, err := restic.Open(ctx, files, password)
	if err != nil {
		return err
	}

	return importTo(ctx, s, m, func(lock *machine.MaintenanceLock, to *backup.Repo, meter op.Meter) (catalog.CopyResult, error) {
		imported, err := lock.ImportRestic(ctx, from, to, meter.Update)
		return catalog.CopyResult{ImportReport: imported}, err
	})
}

// resticFiles opens the storage of a restic repository, and returns a function that closes it.
func resticFiles(ctx context.Context, location string) (files restic.Files, release func(), err error) {
	dir, address, err := restic.ParseLocation(location)
	if err != nil {
		return nil, nil, op.UsageError{Err: err}
	}
	if address == "" {
		files, err := restic.Folder(op.Absolute(dir))
		return files, func() {}, err
	}

	c, err := open.FromConfig(config.Target{URL: address}, nil)
	if err != nil {
		return nil, nil, op.UsageError{Err: err}
	}
	storage, err := open.ConnectForeign(ctx, c)
	if err != nil {
		return nil, nil, err
	}
	release = func() { _ = storage.Close() } // it was only read
	return backup.ResticBackend(storage), release, nil
}
