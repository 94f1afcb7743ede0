package machine

import (
	"context"

	"coffer/backup"
	"coffer/backup/maintenance"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/config"
	"coffer/internal/restic"
)

// This is the only file above the backup engine that deletes, rewrites or copies snapshots; see [MaintenanceLock].

// Select returns the snapshots in r that o would delete and keep. It changes nothing.
func (r *Repository) Select(ctx context.Context, o snapshot.ForgetOptions) (snapshot.ForgetReport, error) {
	o.DryRun = true
	return r.Forget(ctx, o)
}

// Expired returns the snapshots of the configured folders in repo that neither their policy nor [Machine.Pins] would keep.
func (m *Machine) Expired(ctx context.Context, repo *Repository, policies config.Policies) (expired []*snapshot.Snapshot, err error) {
	pins := m.Pins()
	for _, f := range m.Settings.Folders {
		keep := RetentionPolicy(policies.For(f.Name))
		if keep.Empty() {
			continue
		}
		selected, err := repo.Select(ctx, snapshot.ForgetOptions{Keep: keep, Source: f.Name, Pins: pins})
		if err != nil {
			return nil, err
		}
		expired = append(expired, selected.Removed...)
	}
	return expired, nil
}

// ExpiredByPolicy is [Machine.Expired] for the policy in force; see [Machine.Retention].
func (m *Machine) ExpiredByPolicy(ctx context.Context, repo *Repository) ([]*snapshot.Snapshot, error) {
	keep, err := m.Retention(ctx, repo)
	if err != nil {
		return nil, err
	}
	return m.Expired(ctx, repo, keep)
}

// Expire applies the retention policy in force to repo, and returns the snapshots that it has deleted.
func (l *MaintenanceLock) Expire(ctx context.Context, repo *Repository) ([]*snapshot.Snapshot, error) {
	l.mustHold()
	expired, err := l.machine.ExpiredByPolicy(ctx, repo)
	if err != nil {
		return nil, err
	}
	return l.Delete(ctx, repo, expired)
}

// Delete deletes those of the given snapshots that repo still has, and returns them. Their data stays until a prune.
func (l *MaintenanceLock) Delete(ctx context.Context, repo *Repository, all []*snapshot.Snapshot) ([]*snapshot.Snapshot, error) {
	l.mustHold()
	if len(all) == 0 {
		return nil, nil
	}

	o := snapshot.ForgetOptions{IgnoreUnknown: true}
	for _, s := range all {
		o.IDs = append(o.IDs, s.ID)
	}
	forgotten, err := repo.Forget(ctx, o)
	if err != nil {
		return nil, err
	}
	return forgotten.Removed, nil
}

// Undelete is [snapshot.Manager.Unforget].
func (l *MaintenanceLock) Undelete(ctx context.Context, repo *Repository, ids []string) ([]*snapshot.Snapshot, error) {
	l.mustHold()
	return repo.Unforget(ctx, ids)
}

// Republish is [snapshot.Manager.Republish].
func (l *MaintenanceLock) Republish(ctx context.Context, repo *Repository, all []*snapshot.Snapshot) error {
	l.mustHold()
	_, err := repo.Republish(ctx, all)
	return err
}

// Prune is [maintenance.Maintainer.Prune], except that it always spares the data of snapshots that another machine has
// deleted. It records the damage that it finds, so that the status reports it and backups store lost data again.
func (l *MaintenanceLock) Prune(ctx context.Context, repo *Repository, o maintenance.PruneOptions) (maintenance.PruneReport, error) {
	l.mustHold()
	o.ProtectDeleted = true
	pruned, err := repo.Prune(ctx, o)
	repo.RecordDamage(pruned.Lost, nil)
	return pruned, err
}

// Purge is [maintenance.Maintainer.Purge].
func (l *MaintenanceLock) Purge(ctx context.Context, repo *Repository, all []maintenance.Occurrence) (done int, err error) {
	l.mustHold()
	return repo.Purge(ctx, all)
}

// Check is [maintenance.Maintainer.Check]. It needs the lock because it would mistake what a prune deletes for damage.
func (l *MaintenanceLock) Check(ctx context.Context, repo *backup.Repo, o maintenance.CheckOptions) (maintenance.CheckReport, error) {
	l.mustHold()
	return repo.Check(ctx, o)
}

// Repair is [maintenance.Maintainer.Repair].
func (l *MaintenanceLock) Repair(ctx context.Context, repo *Repository, o maintenance.RepairOptions) (maintenance.RepairReport, error) {
	l.mustHold()
	return repo.Repair(ctx, o)
}

// Import is [backup.Import].
func (l *MaintenanceLock) Import(
	ctx context.Context, from *Repository, to *backup.Repo, originals []*snapshot.Snapshot, progress func(report.Progress),
) (backup.ImportReport, error) {
	l.mustHold()
	return backup.Import(ctx, from.Manager, to.Manager, originals, progress)
}

// ImportRestic is [backup.ImportRestic].
func (l *MaintenanceLock) ImportRestic(
	ctx context.Context, from *restic.Repo, to *backup.Repo, progress func(report.Progress),
) (backup.ImportReport, error) {
	l.mustHold()
	return backup.ImportRestic(ctx, from, to.Manager, config.FolderName, progress)
}
