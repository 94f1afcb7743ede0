package appbackup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"coffer/backup/maintenance"
	"coffer/backup/snapshot"
	"coffer/keyring"
	"coffer/upstream"
)

const (
	// maintenanceInterval is the maintenance interval. It is less than a day so that maintenance runs every night even
	// though the operating system varies the time.
	maintenanceInterval = 20 * time.Hour

	// A check downloads all metadata and about checkedBytes of data. It is rare, because a drive's quota of requests
	// applies to the whole app, and because each prune already notices missing and truncated objects in the listing.
	checkInterval = 30 * 24 * time.Hour
	checkedBytes  = 32 << 20

	// Compaction is rare too, because a database leaves unused pages in almost every pack within days.
	compactionInterval = 30 * 24 * time.Hour

	// giveUpAfter is how long data must stay missing before a repair drops it, since a listing may omit existing objects.
	giveUpAfter = 3 * 24 * time.Hour

	defaultRetention = 7 * 24 * time.Hour

	// The phone's clock may jump ahead, so a snapshot must also be old by the drive's clock. That clock is read from the
	// newest object in the listing, which is normally last night's. driveClockLag allows for one missed night.
	driveClockLag = 2 * 24 * time.Hour

	// See backup/FORMAT.md.
	snapshotsFolder = "snapshots/"
	indexFolder     = "index/"

	// previousPhoneRetention is how long previous phones' snapshots are kept after this phone's first snapshot.
	previousPhoneRetention = 30 * 24 * time.Hour
)

// compactionStep is how many bytes of packs one prune compacts. An interrupted prune starts over, so on a slow link,
// a month's compaction would never fit into a background task as a whole. Tests reduce it.
var compactionStep int64 = 16 << 20

var errSnapshotsLost = fmt.Errorf("%w: the drive is missing older backups, or parts of them", ErrDamaged)

// isDue reports whether maintenance should run again, given the time of its last run. A time far in the future
// indicates a wrong clock and also counts as due.
func isDue(last time.Time) bool { return time.Since(last).Abs() >= maintenanceInterval }

// A shortage says what a backup has found no room for.
type shortage int

const (
	noShortage     shortage = iota
	shortOfFiles            // only some files did not fit
	shortOfExports          // the export or the reserve did not fit
)

// shortageOf classifies the error of [call.backUp].
func shortageOf(err error) shortage {
	switch {
	case !errors.Is(err, upstream.ErrFull):
		return noShortage
	case errors.As(err, new(filesFullError)):
		return shortOfFiles
	}
	return shortOfExports
}

// maintain applies the retention policy, and checks the repository if that is due or if there are signs of damage. If
// the drive is full, it frees as much space as it may, and maintenance remains due.
func (c *call) maintain(ctx context.Context, short shortage) error {
	// The prune goes first, because a repair needs room, and because the operating system may end every run before a
	// check finishes.
	err := c.forgetAndPrune(ctx, short)
	damaged := isDamage(err)
	if err != nil && !damaged {
		return err
	}
	if err := c.syncKeyFiles(ctx); err != nil {
		return err
	}
	if err := c.checkIfNeeded(ctx, damaged); err != nil {
		return err
	}
	if damaged {
		if err := c.forgetAndPrune(ctx, short); err != nil {
			return err
		}
	}

	if short == noShortage {
		c.LastMaintenance = time.Now()
	}
	return c.save()
}

// forgetAndPrune marks expired snapshots as deleted, and frees the space of those that were marked two nights ago. It
// returns an error for which [isDamage] is true if it finds damage, and makes no change if snapshots have been lost.
func (c *call) forgetAndPrune(ctx context.Context, short shortage) error {
	if _, err := c.repo.Snapshots(ctx); err != nil {
		return err
	}
	if deleted, _ := c.repo.DeletedByOthers(); len(deleted) > 0 {
		return snapshot.ErrRollback
	}

	// If the listing omits the snapshots that have the pending files, the only copy of those files looks unused.
	if c.filesPending() {
		if _, err := c.pendingSnapshot(ctx, false); err != nil {
			return err
		}
	}

	// Even without room for a tombstone, the prune can delete what earlier ones have marked.
	forgetErr := c.forget(ctx, short)
	if forgetErr != nil && !errors.Is(forgetErr, upstream.ErrFull) {
		return forgetErr
	}

	// A prune returns ErrFull if it has no room to compact packs, which can wait.
	pruned, err := c.prune(ctx, short)
	switch {
	case err != nil && !errors.Is(err, upstream.ErrFull):
		return err
	case len(pruned.Problems) > 0:
		c.LastCheck = time.Time{}
	}

	// Keep some of the freed space for the next tombstones, because other apps may take it before an export fits.
	if err := c.backend.fillReserve(ctx, []int64{firstPieceBytes}); !errors.Is(err, upstream.ErrFull) {
		return cmp.Or(err, forgetErr)
	}
	return forgetErr
}

// prune prunes the repository, and returns the last report. It compacts packs only if the drive is full or a month has passed.
func (c *call) prune(ctx context.Context, short shortage) (maintenance.PruneReport, error) {
	switch {
	case short != noShortage:
		// A single prune leaves half of the free space to the next exports.
		return c.repo.Prune(ctx, maintenance.PruneOptions{})
	case time.Since(c.LastCompaction).Abs() < compactionInterval:
		return c.repo.Prune(ctx, maintenance.PruneOptions{MaxCompaction: maintenance.NoCompaction})
	}

	// The replaced packs stay for two more nights, so all steps together may take only half of the free space.
	free, err := c.backend.Free(ctx)
	if err != nil {
		return maintenance.PruneReport{}, err
	}
	for budget := free / 2; ; {
		step := min(compactionStep, budget)
		if step <= 0 {
			step = maintenance.NoCompaction
		}
		pruned, err := c.repo.Prune(ctx, maintenance.PruneOptions{MaxCompaction: step})
		budget -= pruned.Uploaded
		if err != nil || len(pruned.Problems) > 0 {
			return pruned, err
		}
		if pruned.Rewritten == 0 {
			c.LastCompaction = time.Now()
			return pruned, c.save()
		}
	}
}

// checkIfNeeded checks the repository if that is due, or if data is damaged or known to be lost.
func (c *call) checkIfNeeded(ctx context.Context, damaged bool) error {
	switch {
	case c.Loss != "":
		// The metadata shows whether the loss lasts. The monthly check waits until the repair has dropped the data,
		// which it does not do while files are pending.
		return c.check(ctx, maintenance.CheckOptions{})
	case damaged:
		// A repair is expensive, so a second listing has to agree.
		c.backend.invalidateListing()
	case time.Since(c.LastCheck).Abs() < checkInterval:
		return nil
	}

	// Each check verifies the next subset of the packs. A width of zero selects all of them.
	subset := maintenance.Subset{From: c.CheckFrom}
	if used := c.repo.Store.Used(); used > checkedBytes {
		subset.Width = uint32(maintenance.FullWidth * checkedBytes / used)
	}
	if err := c.check(ctx, maintenance.CheckOptions{ReadData: true, Subset: subset}); err != nil {
		return err
	}

	c.LastCheck = time.Now()
	c.CheckFrom = subset.End()
	return c.save()
}

// check verifies the metadata and the data that o selects, and repairs what it can.
func (c *call) check(ctx context.Context, o maintenance.CheckOptions) error {
	report, err := c.repo.Check(ctx, o)
	if err != nil {
		return err
	}
	newLoss := false
	if len(report.Problems) > 0 || c.Loss != "" {
		newLoss, err = c.repair(ctx, o)
		if err != nil && !newLoss {
			return err
		}
	}

	// Pruning frees nothing until lost snapshots are accepted, and a phone's user cannot be asked to bring them back,
	// so accept the loss. Later runs will not see it, so report it now, before another step can fail. Maintenance
	// remains due. A snapshot that is listed again within the day that a prune waits keeps its data.
	deleted, _ := c.repo.DeletedByOthers()
	if newLoss || len(report.Rollbacks) > 0 || len(deleted) > 0 {
		c.repo.AcceptLoss()

		// Listing records the snapshots that exist now, so that the next run can detect further losses.
		_, listErr := c.repo.Snapshots(ctx)
		return errors.Join(errSnapshotsLost, err, listErr)
	}
	return nil
}

// repair replaces damaged data from redundant copies and from what is still on the phone. newLoss reports whether it
// has missed data for the first time, even if a later step fails.
//
// It drops data from the snapshots once every repair for giveUpAfter has missed exactly the same chunks. While files are
// pending, it drops nothing, because only the user may abandon those; see [Backup.RestoreFiles].
func (c *call) repair(ctx context.Context, o maintenance.CheckOptions) (newLoss bool, err error) {
	first, err := c.repo.Repair(ctx, maintenance.RepairOptions{ReadData: o.ReadData, Subset: o.Subset})
	if err != nil {
		return false, err
	}

	// If chunks are still lost, a new backup uploads those that the phone has, and a second repair finds the rest.
	if first.LostChunks == 0 && len(first.Lost) == 0 {
		c.Loss = ""
		return false, c.save()
	}

	s, missing := c.backUp(ctx)
	if s == nil {
		return false, missing
	}
	if err := c.checkOwner(ctx); err != nil {
		return false, err
	}
	giveUp := c.Loss != "" && time.Since(c.LossSince) >= giveUpAfter && !c.filesPending()
	second, err := c.repo.Repair(ctx, maintenance.RepairOptions{GiveUp: giveUp, OnlyLoss: c.Loss})
	if err != nil {
		return false, err
	}

	if second.Loss != c.Loss {
		c.Loss = second.Loss
		c.LossSince = time.Now()
		newLoss = second.LostChunks > 0
	}
	return newLoss, errors.Join(c.save(), c.updateManifest(ctx, positionOf(s)), missing)
}

// forget marks the expired snapshots as deleted, including those from the user's previous phones. If the drive is
// full, it also removes the files that the app has deleted from this phone's newest snapshot.
func (c *call) forget(ctx context.Context, short shortage) error {
	all, err := c.phoneSnapshots(ctx)
	if err != nil {
		return err
	}
	own := slices.DeleteFunc(slices.Clone(all), func(s *snapshot.Snapshot) bool {
		return s.Incomplete || tokenOf(s) != c.Token
	})

	mayExpire, err := c.mayExpire(ctx, all, own)
	if err != nil {
		return err
	}

	// Expiry uses the phone's clock, which may have jumped, so also require this phone's token to be old enough by
	// the drive's clock.
	tokenAge, err := c.backend.age(ctx, c.tokensPrefix()+string(c.Token))
	if err != nil {
		return err
	}
	var ids []string
	if mayExpire {
		held, err := c.beforeSharpDrops(ctx, all)
		if err != nil {
			return err
		}
		if ids, err = c.expired(ctx, own, held, short); err != nil {
			return err
		}
		if tokenAge >= previousPhoneRetention {
			stays := func(s *snapshot.Snapshot) bool { return held[s] && short == noShortage }
			ids = append(ids, c.expiredOfPreviousPhones(slices.DeleteFunc(slices.Clone(all), stays))...)
		}
	}
	for _, s := range all {
		if short != noShortage && c.isOwnCheckpoint(s) {
			ids = append(ids, s.ID)
		}
	}

	if len(ids) > 0 {
		if _, err := c.repo.Forget(ctx, snapshot.ForgetOptions{IDs: ids}); err != nil {
			return fmt.Errorf("forgetting old backups: %w", err)
		}
	}
	if short != noShortage && mayExpire {
		return c.purgeDeletedFiles(ctx, own[len(own)-1])
	}
	return nil
}

// mayExpire reports whether the last of own, this phone's complete snapshots, has all its data and can therefore replace
// the others. It returns an error if a newer version of the app has written a directory in any of all.
func (c *call) mayExpire(ctx context.Context, all, own []*snapshot.Snapshot) (bool, error) {
	if len(own) == 0 {
		return false, nil
	}

	// A backup to a cloud drive does not notice lost packs.
	if err := c.repo.FindLostPacks(ctx); err != nil {
		return false, err
	}
	if _, err := c.repo.MissingChunks(ctx, c.repo.Store.NodeData, all...); err != nil && !isDamage(err) {
		return false, err
	}

	missing, err := c.repo.MissingChunks(ctx, c.repo.Store.NodeData, own[len(own)-1])
	if isDamage(err) {
		return false, nil
	}
	return err == nil && len(missing) == 0, err
}

// expired returns the IDs of the snapshots that are older than [Config.Retention], or are not the last of their hour,
// except for those that are held. If files do not fit, it adds the snapshots that have deleted files, and if exports do
// not fit, all but the newest. The input must be sorted oldest first, and must not be empty.
func (c *call) expired(
	ctx context.Context, own []*snapshot.Snapshot, held map[*snapshot.Snapshot]bool, short shortage,
) (ids []string, err error) {
	older, newest := own[:len(own)-1], own[len(own)-1]
	var wasteful map[*snapshot.Snapshot]bool
	if short == shortOfFiles {
		if wasteful, err = c.withDeletedFiles(ctx, older, newest); err != nil {
			return nil, err
		}
	}

	keep := snapshot.Retention{Within: cmp.Or(c.config.Retention, defaultRetention)}
	oldByPhone := keep.Expired(own, nil)
	lastOfHour := snapshot.KeepHourly(own, len(own))
	for _, s := range older {
		ageByDrive, err := c.backend.age(ctx, keyring.Folder(c.Profile.Repository)+snapshotsFolder+s.ID)
		if err != nil {
			return nil, err
		}
		tooOld := slices.Contains(oldByPhone, s) && ageByDrive+driveClockLag >= keep.Within
		outdated := (tooOld || !lastOfHour[s]) && !held[s]
		if outdated || wasteful[s] || short == shortOfExports {
			ids = append(ids, s.ID)
		}
	}
	return ids, nil
}

// withDeletedFiles returns those of the older snapshots that have a file, or a version of one, that the newest lacks.
func (c *call) withDeletedFiles(
	ctx context.Context, older []*snapshot.Snapshot, newest *snapshot.Snapshot,
) (map[*snapshot.Snapshot]bool, error) {
	current := make(map[fileStamp]bool)
	err := c.walkFiles(ctx, newest, func(_ string, e snapshot.Entry) { current[stampOf(e.Size, e.ModTime)] = true })
	if err != nil {
		return nil, err
	}

	found := make(map[*snapshot.Snapshot]bool)
	for _, s := range older {
		err := c.walkFiles(ctx, s, func(_ string, e snapshot.Entry) {
			if !e.Missing && !current[stampOf(e.Size, e.ModTime)] {
				found[s] = true
			}
		})
		if err != nil {
			return nil, err
		}
	}
	return found, nil
}

// purgeDeletedFiles removes the files that the app no longer has from the snapshot s. If the next export does not
// fit, this is the only way to free their space.
func (c *call) purgeDeletedFiles(ctx context.Context, s *snapshot.Snapshot) error {
	if c.config.Files == "" || c.filesPending() {
		return nil
	}
	unsaved, err := c.localFiles()
	if err != nil {
		return err
	}

	gone := make(map[string]int64)
	err = c.walkFiles(ctx, s, func(path string, e snapshot.Entry) {
		if e.Missing {
			return
		}
		if _, here := unsaved[path]; !here {
			gone[path] = e.Size
		}
		delete(unsaved, path)
	})
	if err != nil {
		return err
	}

	// A file may have been moved if the phone has one of its size at a path that s lacks.
	arrived := make(map[int64]bool)
	for _, size := range unsaved {
		arrived[size] = true
	}
	deleted := make(map[string]bool)
	for path, size := range gone {
		if !arrived[size] {
			deleted[filesPrefix+path] = true
		}
	}
	if len(deleted) == 0 {
		return nil
	}

	if err := c.backend.releaseReserve(ctx); err != nil {
		return err
	}
	return c.repo.PurgeFiles(ctx, s, deleted)
}

// localFiles returns the size of everything in [Config.Files] by its path, relative to that folder and with slashes.
func (c *call) localFiles() (map[string]int64, error) {
	root, err := filepath.EvalSymlinks(c.config.Files)
	if err != nil {
		return nil, err
	}

	sizes := make(map[string]int64)
	err = filepath.Walk(root, func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(root, path)
		sizes[filepath.ToSlash(rel)] = info.Size()
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("looking for deleted files: %w", err)
	}
	return sizes, nil
}

// expiredOfPreviousPhones returns the IDs of the given snapshots that were made by the user's previous phones. It
// returns nil until previousPhoneRetention has passed since this phone's first snapshot, and while files are still
// waiting to be restored.
func (c *call) expiredOfPreviousPhones(all []*snapshot.Snapshot) (ids []string) {
	if c.filesPending() || c.FirstBackup.IsZero() || time.Since(c.FirstBackup) < previousPhoneRetention {
		return nil
	}

	for _, s := range all {
		if tokenOf(s) < c.Token {
			ids = append(ids, s.ID)
		}
	}
	return ids
}
