package loss

import (
	"context"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"coffer/backup/snapshot"
	"coffer/backup/tree"
)

// Judgment is what a [Watch] finds out about one snapshot.
type Judgment struct {
	// KeepsMounts means that the snapshot has the old files of a mount that is out of reach. Set it before Judge.
	KeepsMounts bool

	watch    *Watch
	now      Side
	state    sourceState
	here     []Side // the backups of the source in this repository, oldest first
	known    []Side // here, and the backups at other targets that state may lack
	previous Side   // its Snapshot may be nil

	differs    bool                 // the files are not those of previous
	reconciled []*snapshot.Snapshot // inherited backups that were compared
}

// Previous returns the last complete backup that this machine has made or restored, at any target, or nil. Only Root,
// History and Stats.Files are certain to be set.
func (j *Judgment) Previous() *snapshot.Snapshot { return j.previous.Snapshot }

// lastComplete returns the last complete backup whose files this machine has had.
func (j *Judgment) lastComplete(backups []Side) Side {
	for _, b := range slices.Backward(backups) {
		if !b.Incomplete && !j.inherited(b) {
			return b
		}
	}
	return Side{}
}

// fromEarlierMachine reports whether an earlier machine has made b.
func (j *Judgment) fromEarlierMachine(b Side) bool { return b.History != j.now.History }

// inherited reports whether an earlier machine has made b, and this machine may never have had its files.
func (j *Judgment) inherited(b Side) bool {
	return j.fromEarlierMachine(b) && j.watch.repo.Inherited(b.Snapshot)
}

// Judge compares the snapshot with the previous backup, and sets its fields Loss, Pin and Seen. It fails only if ctx is
// done, because damage in old backups must not stop new ones.
func (j *Judgment) Judge(ctx context.Context) error {
	s := j.now.Snapshot
	if j.disabled() {
		return nil
	}

	defer func() { s.Seen = j.seen() }()
	if j.overtaken() {
		j.repeatLoss()
		return nil
	}

	// Bring the list of gone files up to date.
	j.state.List = slices.DeleteFunc(j.state.List, func(i item) bool { return i.expired(s.Order()) })
	if j.previous.Snapshot != nil && j.hasAllFiles() {
		j.comparePrevious(ctx)
	}
	if !s.Incomplete {
		j.compareInherited(ctx)
		j.compareLastGood(ctx)
	}

	// Decide from the list whether to set a pin, and whether the loss opens, stays or closes.
	alarm := j.alarming() && j.confirmed(ctx)
	j.setPin(alarm)
	switch {
	case j.watch.options.Accept && s.Incomplete:
		// The complete snapshot of this run follows.
	case j.watch.options.Accept:
		j.state.List = nil
		j.closeLoss()
	case alarm:
		j.openLoss()
		j.recountLoss(ctx)
	case j.state.Loss.Open() && !s.Incomplete:
		j.recountLoss(ctx)
	}
	s.Loss = j.state.Loss
	return ctx.Err()
}

// seen returns the value for [snapshot.Snapshot.Seen]: the order of the last complete backup of an earlier machine that
// this machine has restored, or has compared with its files.
func (j *Judgment) seen() time.Time {
	seen := j.watch.repo.Reconciled(j.now.Source)
	for _, b := range j.known {
		if !b.Incomplete && j.fromEarlierMachine(b) && !j.inherited(b) && b.Order().After(seen) {
			seen = b.Order()
		}
	}
	for _, s := range j.reconciled {
		if !s.Incomplete && s.Order().After(seen) {
			seen = s.Order()
		}
	}
	return seen
}

// disabled reports whether the snapshot is not judged: the options say so, or it has only a single file.
func (j *Judgment) disabled() bool { return j.watch.options.Off || j.now.Single }

// overtaken reports whether a backup to another target began later, and has been judged already.
func (j *Judgment) overtaken() bool {
	order := j.now.Order()
	last := j.state.Last
	return j.state.Loss.To.After(order) || (last != nil && last.Order.After(order))
}

// repeatLoss gives an overtaken snapshot the part of the last loss that is not later than the snapshot. If the user
// accepts the losses, it first closes a loss that the snapshot covers.
func (j *Judgment) repeatLoss() {
	s := j.now.Snapshot
	if j.watch.options.Accept && !s.Incomplete && !j.state.Loss.To.After(s.Order()) {
		j.closeLoss()
	}
	if j.state.Loss.From.After(s.Order()) {
		return
	}

	s.Loss = j.state.Loss
	if s.Loss.To.After(s.Order()) {
		s.Loss.To = s.Order()
	}
}

// hasAllFiles reports whether the snapshot can be compared with the previous backup. A checkpoint has the files that
// the scan has not reached only if it continues this backup.
func (j *Judgment) hasAllFiles() bool {
	continues := func(b Side) bool { return b.Snapshot == j.previous.Snapshot && b.Path == j.now.Path }
	return !j.now.Incomplete || slices.ContainsFunc(j.here, continues)
}

// comparePrevious compares the source with the previous backup. If that one is at another target and cannot be read,
// the last backup in this repository still shows ransomware.
func (j *Judgment) comparePrevious(ctx context.Context) {
	const inherited = false
	readable := j.compare(ctx, j.previous, inherited)
	if readable {
		return
	}

	// The previous backup cannot be read. Fall back on the last backup here, unless a loss was opened or closed after
	// it.
	old := j.lastComplete(j.here)
	if old.Snapshot == nil || j.now.Incomplete || j.state.Loss.To.After(old.Order()) {
		return
	}

	c := &comparison{old: old, fresh: j.now, onlyCounted: true}
	if c.run(ctx) != nil {
		return
	}

	// Take only the garbled files. For the others, compare has added the difference of the totals.
	listed := make(map[string]bool)
	for _, i := range j.state.List {
		listed[string(i.Path)] = true
	}
	for _, g := range c.gone {
		if g.Kind == Garbled && g.Counted && !listed[g.Path] {
			j.state.List = append(j.state.List, newItem(g, old, j.now))
		}
	}
}

// compareInherited compares the source with the last backups of earlier machines, unless this was done before. It
// prefers those in this repository, because they can be read.
func (j *Judgment) compareInherited(ctx context.Context) {
	backups := j.known
	isHere := slices.ContainsFunc(j.here, j.fromEarlierMachine)
	if isHere {
		backups = j.here
	}

	// The last complete backup and the last checkpoint after it may each have files that the other lacks.
	hasCheckpoint := false
	for _, b := range slices.Backward(backups) {
		if !j.fromEarlierMachine(b) || (b.Incomplete && hasCheckpoint) {
			continue
		}

		if j.inherited(b) {
			// An unreadable backup at another target is compared again when that target has its turn.
			const inherited = true
			readable := j.compare(ctx, b, inherited)
			if readable || isHere {
				j.reconciled = append(j.reconciled, b.Snapshot)
			}
		}
		if !b.Incomplete {
			return
		}
		hasCheckpoint = true
	}
}

// compareLastGood looks for files that have come back in an older version than this repository has. A new machine may
// have closed its loss before it saw the last good backup, because another backup stood in for it; see sameRound. So
// this happens only in the machine's first complete backup here.
func (j *Judgment) compareLastGood(ctx context.Context) {
	isOwn := func(b Side) bool { return !j.fromEarlierMachine(b) && !b.Incomplete }
	i := slices.IndexFunc(j.here, func(b Side) bool { return b.Order().Equal(j.state.Loss.From) })
	if i < 0 || j.state.Loss.Open() || slices.ContainsFunc(j.here, isOwn) {
		return
	}

	// If an earlier machine has closed the loss, it knew this backup.
	closedHere := func(b Side) bool { return isOwn(b) && b.Order().Equal(j.state.Loss.To) }
	if !slices.ContainsFunc(j.watch.everywhere(ctx, j.now.Source), closedHere) {
		return
	}

	c := &comparison{old: j.here[i], fresh: j.now, inherited: true}
	if err := c.run(ctx); err != nil {
		j.watch.repo.Log.Warn("the last good backup cannot be read", zap.String("source", j.now.Source), zap.Error(err))
	}

	// Only older versions open a loss, because the other comparisons have judged missing and garbled files.
	for _, g := range c.gone {
		if g.Kind == Absent && g.Counted && !g.missing && !g.gotNoise {
			j.state.List = append(j.state.List, newItem(g, c.old, j.now))
		}
	}
}

// compare updates the list with the files that old has and the snapshot has lost. If inherited is true, this machine
// may never have had the files of old. The result says whether it could read all directories. Otherwise, the difference
// of the totals counts as gone.
func (j *Judgment) compare(ctx context.Context, old Side, inherited bool) bool {
	c := &comparison{
		old:         old,
		fresh:       j.now,
		inherited:   inherited,
		onlyCounted: true,
		mountsMayGo: j.watch.options.MountsMayGo,
		known:       &j.watch.scanned,
	}
	if hidden := j.watch.options.Hidden; hidden != nil && !inherited {
		c.hidden = func(dir string, before, _ *tree.Entry) bool { return hidden(dir, before, old.Time) }
	}
	err := c.run(ctx)

	// With another key, only the comparison can tell whether the files are the same.
	if !inherited && !old.sameFiles(j.now) {
		j.differs = old.Key == j.now.Key || len(c.gone)+len(c.arrivals) > 0
	}

	if err != nil {
		j.addTotals(old, inherited, err)
		return false
	}

	gone := slices.DeleteFunc(c.gone, func(g Gone) bool { return !j.belongsInList(g, inherited) })
	j.state.List, err = j.state.List.update(ctx, c, gone)
	if err != nil {
		j.addTotals(old, inherited, err)
		return false
	}
	return true
}

// addTotals estimates the gone files if err prevents a comparison. It adds one item to the list, which stands for the
// number of files in old minus the number in the snapshot.
func (j *Judgment) addTotals(old Side, inherited bool, err error) {
	j.watch.repo.Log.Warn("a backup cannot be compared with an earlier one",
		zap.String("source", j.now.Source), zap.Error(err))

	all := newItem(Gone{Path: "/", Kind: Deleted}, old, j.now)
	all.Files = old.Stats.Files - j.now.Stats.Files
	if inherited {
		all.Kind = Absent
	}
	if all.Files > 0 && !j.now.Incomplete {
		j.state.List = append(j.state.List, all)
	}
}

// belongsInList reports whether a gone file belongs in the list. It must be counted. If it comes from an inherited
// backup, it must also be absent.
func (j *Judgment) belongsInList(g Gone, inherited bool) bool {
	if inherited || g.Kind == Absent {
		return g.Counted && g.Kind == Absent
	}

	// After ransomware, the user deletes the encrypted files. That is no new loss.
	last := j.state.Loss
	cleansUp := last.Garbled && (last.Open() || j.now.Order().Sub(last.To) < garbledWindow)
	return g.Counted && !(g.noise && cleansUp)
}

func (j *Judgment) tally() tally { return j.state.List.tally(j.now.Order()) }

// ransomware reports whether the garbled files of the list belong to a loss. Once it is open, each further file does.
func (j *Judgment) ransomware() bool {
	garbled := j.tally().garbled
	last := j.state.Loss
	return garbled >= minForLoss || (garbled > 0 && last.Open() && last.Garbled)
}

// alarming reports whether the list is large enough for a loss. It is if half of the source or many personal files were
// deleted, if any file is absent, or after ransomware. list.go has the limits.
func (j *Judgment) alarming() bool {
	t := j.tally()
	half := t.deleted >= minForLoss && 2*t.deleted >= t.filesBefore
	personal := t.personal >= manyPersonal && !j.watch.options.Often
	return half || personal || t.absent > 0 || j.ransomware()
}

// involved returns a function that accepts the files of the list that belong to the pin or loss of this backup. Without
// ransomware, only recent files do. Otherwise, one garbled file from last week would pin all backups since then.
func (j *Judgment) involved() func(item) bool {
	ransomware := j.ransomware()
	return func(i item) bool { return ransomware || i.recent(j.now.Order()) }
}

// setPin sets the pin of the snapshot, if the list needs one. An alarm always needs one, and many gone files need one a
// day. The pin begins at the earliest of the backups that last had an involved file.
func (j *Judgment) setPin(alarm bool) {
	s := j.now.Snapshot
	many := j.tally().recent >= manyGone && !j.watch.options.Often
	pinnedToday := s.Order().Sub(j.state.Pinned) <= pinEvery
	if !alarm && (!many || pinnedToday) {
		return
	}

	involved := j.involved()
	for _, i := range j.state.List {
		if involved(i) && (s.Pin.IsZero() || i.Had.Before(s.Pin)) {
			s.Pin = i.Had
		}
	}
}

// openLoss opens a loss, or widens the open one, and removes its files from the list. The snapshot has its pin already.
func (j *Judgment) openLoss() {
	s := j.now.Snapshot
	t := j.tally()
	ransomware := j.ransomware()
	j.state.List = slices.DeleteFunc(j.state.List, j.involved())
	j.state.Dir = ""

	loss := &j.state.Loss
	if !loss.Open() {
		*loss = snapshot.Loss{From: s.Pin}
	}
	if s.Pin.Before(loss.From) {
		loss.From = s.Pin
	}
	loss.To = s.Order().UTC()
	loss.Files += t.deleted + t.garbled + t.absent
	loss.Garbled = loss.Garbled || ransomware
	loss.Absent = loss.Absent || t.absent > 0
}

// closeLoss closes the loss, if it is open.
func (j *Judgment) closeLoss() {
	if j.state.Loss.Open() {
		j.state.Loss.To = j.now.Order().UTC()
		j.state.Loss.Files = 0
	}
}

// recountLoss computes the files of the open loss, and closes it if they are back. If it cannot, the loss stays as it
// is.
func (j *Judgment) recountLoss(ctx context.Context) {
	all := j.watch.everywhere(ctx, append([]string{j.now.Source}, j.now.Sources...)...)
	q := Query{
		Loss:        j.state.Loss,
		Now:         j.now,
		Elsewhere:   j.otherSources(all),
		ListErr:     j.watch.publisher.ListErr,
		LeftOut:     j.watch.options.LeftOut,
		MountsMayGo: j.watch.options.MountsMayGo,
		Restores:    j.watch.options.Cache.Restores(j.Notice()),
	}
	q.Backups = slices.DeleteFunc(all, func(b Side) bool { return b.Source != j.now.Source })

	// Absent files are not back only because this target keeps them. Otherwise, each backup to a target that has never
	// had them would open the loss again.
	mayBeAbsent := j.now.Incomplete || (j.state.Loss.Absent && j.KeepsMounts)

	found, err := Find(ctx, q)
	awaitsMore := len(found.Lost) > 0 && j.awaitsAll(q)
	switch {
	case err != nil:
		j.watch.repo.Log.Warn("the lost files cannot be counted", zap.String("source", j.now.Source), zap.Error(err))
	case found.Resolved() && !mayBeAbsent && !awaitsMore:
		j.closeLoss()
	case found.Complete && len(found.Lost) > 0:
		j.state.Loss.Files = int64(len(found.Lost))
		j.state.Dir = strings.ToValidUTF8(found.Dir(), "\uFFFD")
	}
}

// otherSources returns the newest complete backup of each other source, to which files may have moved. It skips
// inherited backups. all is sorted, oldest first.
func (j *Judgment) otherSources(all []Side) (present []Side) {
	for _, b := range slices.Backward(all) {
		seen := slices.ContainsFunc(present, func(p Side) bool { return p.Source == b.Source })
		if !b.Incomplete && !seen && b.Source != j.now.Source && !j.inherited(b) {
			present = append(present, b)
		}
	}
	return present
}

// Repeats reports whether the snapshot may be dropped, given that parent has the same files. It must be published if it
// sets a pin or changes the loss. It must also be published if another target has a later backup than parent with other
// files, because a restore would choose that backup.
func (j *Judgment) Repeats(parent *snapshot.Snapshot) bool {
	return !j.differs && j.now.Pin.IsZero() && j.now.Loss.Equal(parent.Loss)
}

// Commit records the judgment. published is false if the snapshot was dropped, because it repeats its parent.
//
// It saves the state in the cache, and marks the inherited backups that were compared or restored.
func (j *Judgment) Commit(published bool) {
	if j.disabled() {
		return
	}

	s := j.now.Snapshot
	state := j.state
	switch {
	case s.Incomplete || j.overtaken():
		// With a nil Last, the cache keeps its own last backup and list; see [sourceState.merge]. The list must not
		// change, because the complete snapshot of a checkpoint's run is compared with the same backup again.
		state.Last = nil
		state.List = nil
	case published:
		state.Last = summaryOf(j.now)
		if !s.Pin.IsZero() {
			state.Pinned = s.Order().UTC()
		}
	case state.Last == nil && j.previous.Snapshot != nil:
		state.Last = summaryOf(j.previous)
	}

	if err := j.watch.options.Cache.update(s.Source, state); err != nil {
		j.watch.repo.Log.Warn("small losses are added up only until this process ends", zap.Error(err))
	}
	for _, inherited := range j.reconciled {
		j.watch.repo.MarkReconciled(inherited)
	}
	if !s.Incomplete {
		j.watch.repo.ConfirmRestored(s.Source)
	}
}

// Notice returns the last loss of the source, including this judgment.
func (j *Judgment) Notice() Notice { return j.state.notice(j.now.Source) }
