package change

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"coffer/backup/internal/chunk"
	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
	"coffer/internal/subpath"
)

// DetectorConfig holds the machine-wide state that a [Detector] needs beyond its own repository.
type DetectorConfig struct {
	Journal Journal
	Others  func() []*snapshot.Manager // the machine's other repositories, of which mostly the caches are read

	// FileSystemID identifies the file system that holds a directory, or returns "". If it is nil, a replaced disk goes unnoticed.
	FileSystemID func(dir string) string

	// Expired, if not nil, reports whether a file is gone by design, and so does not count towards a mass deletion.
	Expired func(path string, size int64) bool
}

// Detector compares the snapshots of one backup run with the machine's previous backup at any target, so that plugging in
// an old disk repeats no warning. Its errors are only logged, because old damage must not stop new backups. It is not
// safe for concurrent use. A nil Detector notices nothing.
type Detector struct {
	journal   Journal
	source    string
	mounts    []string // in the journal when the run started
	options   Options
	repo      *snapshot.Manager
	publisher *snapshot.Publisher
	others    func() []*snapshot.Manager

	fileSystemID func(dir string) string
}

// NewDetector returns a Detector that looks for mass deletions and ransomware during one backup run of source to repo.
func NewDetector(m DetectorConfig, source string, repo *snapshot.Manager, run *snapshot.Publisher, o Options) *Detector {
	if excluded := o.Excluded; m.Expired != nil {
		o.Excluded = func(path string, size int64) bool {
			return m.Expired(path, size) || (excluded != nil && excluded(path, size))
		}
	}
	return &Detector{
		journal: m.Journal, source: source, options: o, repo: repo, publisher: run,
		others: sync.OnceValue(m.Others), fileSystemID: m.FileSystemID,
	}
}

// snapshotStub is the journal's record of a snapshot. It holds enough to compare against that snapshot without listing its
// target.
type snapshotStub struct {
	Ref
	MachineID string `json:"history"`
	Key       uint64 `json:"key"`
	Root      []byte `json:"root"` // a leaf with one entry
}

// Observation is what a [Detector] has found in a snapshot that is about to be published.
type Observation struct {
	// Previous is the last complete backup at any target, perhaps of an earlier machine, or nil. Only its ID, Time,
	// MachineID and Root are certain to be set.
	Previous *snapshot.Snapshot

	// Differs means that the files are not those of Previous. The snapshot must then be published even if its own
	// target has the same files already, because a restore would otherwise choose Previous.
	Differs bool

	now, previous Tree
	basedOn       *snapshotStub // the Previous of the record at the time
	superseded    bool          // a backup that started later has been recorded already
	summary       Summary
	attack        Finding
	lostAlert     *Alert // was open when the journal was lost
	outages       []poolOutage
	fileSystems   map[string]string // see [Record.FileSystems]
}

// Observe compares the new snapshot s with the previous backup to detect mass deletions, ransomware and the loss of a
// disk in a storage pool, and adds what a restore must know of them to the exceptions of s. Call [Detector.Record]
// once s is published.
func (d *Detector) Observe(ctx context.Context, s *snapshot.Snapshot) *Observation {
	if d == nil || s.SingleFile {
		return new(Observation)
	}
	o, r := d.observe(ctx, s)

	o.raiseAlert(&r)
	if r.Alert != nil {
		s.Alert = r.Alert.stored()
	}
	s.Dismissed = r.DismissedOrder
	for _, a := range o.outages {
		if !o.now.isUnread(a.Folder) {
			s.Partial = true
			s.Unread = append(s.Unread, a.exception())
		}
	}
	slices.SortStableFunc(s.Unread, func(a, b snapshot.Unread) int { return strings.Compare(a.Path, b.Path) })
	return o
}

// observe makes the comparison for [Detector.Observe], and also returns the journal's record on which it is based.
func (d *Detector) observe(ctx context.Context, s *snapshot.Snapshot) (*Observation, Record) {
	r, err := d.journal.Read(s.Source)
	d.warn(err)

	o := &Observation{now: d.tree(d.repo, s), basedOn: r.Previous}
	o.previous = d.previous(ctx, r.Previous, s)
	o.Previous = o.previous.Snapshot
	o.fileSystems = d.identifyFileSystems(r.FileSystems, o.now)

	// The files of an earlier machine may never have been here, so their absence is not a deletion.
	if o.Previous == nil || o.Previous.MachineID != s.MachineID {
		return o, r
	}

	// Without a record of any backup, the journal has been lost, and only the last snapshot remembers an open alert.
	if r.LatestOrder.IsZero() {
		o.lostAlert = AlertOf(o.Previous)
	}
	o.outages = d.ongoingOutages(ctx, slices.Clone(r.PoolOutages), o)
	o.superseded = o.previous.Order().After(s.Order())
	if o.superseded {
		return o, r
	}

	options := d.options
	options.mayHideFiles = func(dir string, old *tree.Entry) bool {
		return osfs.MayHideFiles(path.Join(s.Path, dir), old, o.previous.Time)
	}
	o.summary, err = Compare(ctx, o.previous, o.now, options)
	d.warn(err)
	sameKey := o.previous.key == o.now.key
	o.Differs = !o.previous.Same(o.now) && (sameKey || err != nil || o.summary.Differs())
	d.addReplacedDisks(ctx, r, o)
	d.addOutages(ctx, o)

	// Any sign of encryption triggers a search of the history, to catch attacks spread over many backups.
	suspicious := o.summary.Visible.Encrypted > 0 || o.summary.Encrypted >= manyEncrypted
	if suspicious || err != nil {
		o.attack, err = FindEncrypted(ctx, d.sinceDismissal(ctx, r, o), o.now, d.options)
		d.warn(err)
	}
	return o, r
}

// previous returns the last complete snapshot of the same source as s, or the zero Tree. It considers this repository's
// snapshots and m, the local record of the last backup to any target. If m is unusable, it searches the other targets
// too.
func (d *Detector) previous(ctx context.Context, m *snapshotStub, s *snapshot.Snapshot) Tree {
	var known []Tree
	if marked, ok := d.treeFromStub(m, s); ok {
		known = append([]Tree{marked}, d.trees(d.repo, d.repo.Own(d.publisher.Snapshots), s.Source)...)
	} else {
		known = d.allTrees(ctx, s.Source)
	}

	// [Detector.Record] may repeat the observation after s has been published.
	known = slices.DeleteFunc(known, func(t Tree) bool { return t.ID == s.ID })
	if len(known) == 0 {
		return Tree{}
	}
	return slices.MaxFunc(known, oldestFirst)
}

// treeFromStub rebuilds a minimal snapshot from m, the local record of the last backup. It returns false if m is nil or
// damaged, or if m and s come from different installations.
func (d *Detector) treeFromStub(m *snapshotStub, s *snapshot.Snapshot) (Tree, bool) {
	if m == nil || m.MachineID != s.MachineID {
		return Tree{}, false
	}
	root, _, err := tree.Decode(m.Root)
	if err != nil || len(root) != 1 {
		return Tree{}, false
	}

	stub := &snapshot.Snapshot{ID: m.ID, Time: m.Time, Source: s.Source, MachineID: m.MachineID, Root: root[0]}
	stub.SetOrder(m.Order)
	return Tree{Snapshot: stub, key: m.Key, nodes: (*detectorNodes)(d)}, true
}

// allTrees returns the complete snapshots of a source in all of this machine's repositories, oldest first. It uses
// cached listings and does not contact any target.
func (d *Detector) allTrees(ctx context.Context, source string) []Tree {
	all := d.trees(d.repo, d.repo.Own(d.publisher.Snapshots), source)
	for _, other := range d.others() {
		all = append(all, d.trees(other, other.OwnUntilLastBackup(other.CachedSnapshots(ctx)), source)...)
	}
	slices.SortFunc(all, oldestFirst)
	return all
}

// trees returns the complete snapshots of a source. It skips those imported from other tools, which exclude different
// files.
func (d *Detector) trees(repo *snapshot.Manager, all []*snapshot.Snapshot, source string) (trees []Tree) {
	key := keyOf(repo.Store)
	for _, s := range all {
		imported := s.Origin != "" && !strings.HasPrefix(s.Origin, snapshot.CofferOrigin)
		if s.Source == source && !s.SingleFile && !s.Incomplete && !imported {
			trees = append(trees, Tree{Snapshot: s, key: key, nodes: (*detectorNodes)(d)})
		}
	}
	return trees
}

func (d *Detector) tree(repo *snapshot.Manager, s *snapshot.Snapshot) Tree {
	return Tree{Snapshot: s, key: keyOf(repo.Store), nodes: (*detectorNodes)(d)}
}

func oldestFirst(a, b Tree) int { return snapshot.OldestFirst(a.Snapshot, b.Snapshot) }

// sinceDismissal returns the snapshots in which to search for an attack, omitting those covered by an alert that the
// user has already dismissed.
func (d *Detector) sinceDismissal(ctx context.Context, r Record, o *Observation) []Tree {
	all := append(d.allTrees(ctx, o.now.Source), o.previous)
	all = slices.DeleteFunc(all, func(t Tree) bool { return t.MachineID != o.now.MachineID })
	period := Lookback
	if r.DismissedAt != nil && r.DismissedAt.Before(o.now.Time) {
		period = min(period, o.now.Time.Sub(*r.DismissedAt))
	}
	slices.SortFunc(all, oldestFirst)
	return Window(all, o.now, period)
}

// ongoingOutages takes the directories that lacked a disk of their pool in earlier backups, and returns those whose
// files have not reappeared in the current snapshot.
func (d *Detector) ongoingOutages(ctx context.Context, known []poolOutage, o *Observation) []poolOutage {
	return slices.DeleteFunc(known, func(a poolOutage) bool {
		if a.FileSystem != "" {
			return a.FileSystem == o.fileSystems[a.Folder]
		}
		dir, err := o.now.folder(ctx, a.Folder)
		d.warn(err)
		return dir != nil && dir.Count >= a.MinEntries
	})
}

// addOutages records in o the directories that have just lost a disk of their pool.
func (d *Detector) addOutages(ctx context.Context, o *Observation) {
	for _, folder := range slices.Sorted(maps.Keys(o.summary.lostFromPool)) {
		if slices.ContainsFunc(o.outages, func(a poolOutage) bool { return a.Folder == folder }) {
			continue
		}

		a := poolOutage{Folder: folder, Before: refOf(o.Previous), MinEntries: uint64(o.summary.lostFromPool[folder]+1) / 2}
		dir, err := o.now.folder(ctx, folder)
		d.warn(err)
		if dir != nil {
			a.MinEntries += dir.Count
		}
		o.outages = append(o.outages, a)
	}
}

// Result is what a backup must tell the user.
type Result struct {
	Detections []report.Detection // a new deletion event and the open alert; they do not make the backup incomplete
	Failed     []report.FileError // directories that lack a disk of their pool
}

// Record writes the findings of [Detector.Observe] to the journal, and returns the warnings for the user. Pass the
// snapshot that the backup published, or the previous snapshot if nothing had changed. A checkpoint can raise a
// ransomware alert but records no deletions, because it may lack files that still exist.
func (d *Detector) Record(ctx context.Context, o *Observation, saved *snapshot.Snapshot) (result Result) {
	if o.now.Snapshot == nil {
		return result
	}
	for {
		stale := false
		err := d.journal.update(saved.Source, func(r *Record) {
			stale = r.Previous != nil && (o.basedOn == nil || o.basedOn.ID != r.Previous.ID)
			if !stale {
				result.Detections = o.apply(r, saved)
			}
		})
		if err != nil {
			d.warn(err)
			result.Detections = o.apply(&Record{Source: saved.Source}, saved)
			break
		}
		if !stale {
			break
		}

		// A backup to another target has finished meanwhile, and has recorded the changes that it saw.
		again, _ := d.observe(ctx, o.now.Snapshot)
		if ctx.Err() != nil {
			break
		}
		o = again
	}

	for _, a := range o.outages {
		text := fmt.Sprintf("is missing files from a disk that is not mounted; they were last saved %s or earlier.",
			when(a.Before.Time))
		result.Failed = append(result.Failed, report.FileError{
			Path:  path.Join(saved.Path, a.Folder),
			Err:   text,
			Cause: report.CauseNotMounted,
		})
	}
	return result
}

// raiseAlert opens or updates the alert in r if o shows an attack, unless the user has dismissed it during this backup.
func (o *Observation) raiseAlert(r *Record) {
	r.Alert = cmp.Or(r.Alert, o.lostAlert)

	dismissed := r.DismissedAt != nil && r.DismissedAt.After(o.now.Time) && !r.DismissedAt.After(time.Now())
	if !o.attack.LooksEncrypted() || dismissed {
		return
	}
	if r.Alert == nil {
		r.Alert = new(o.attack.Alert(r.Source))
		r.Alert.Time = o.now.Time
	}
	r.Alert.Files = max(r.Alert.Files, o.attack.Encrypted)
}

// apply adds the observation to r, and returns what the user must be told.
func (o *Observation) apply(r *Record, saved *snapshot.Snapshot) (found []report.Detection) {
	o.raiseAlert(r)
	if saved.Order().After(r.LatestOrder) {
		r.LatestOrder = saved.Order().UTC()
	}
	if r.Alert != nil {
		found = append(found, r.Alert.Detection())
	}
	if saved.IsCheckpoint() || o.superseded {
		return found
	}

	r.Tallies = slices.DeleteFunc(r.Tallies, func(d deletionTally) bool {
		age := o.now.Time.Sub(d.Time)
		return age > eventRetention || (age > deletionWindow && !d.Summary.ManyDeleted())
	})

	// Deletions that are part of an attack are undone by the rewind. Later ones are reported even if the alert is ignored.
	partOfAttack := r.Alert != nil && o.summary.Encrypted > 0
	if o.Previous != nil && !partOfAttack {
		if event, isNew := o.addToTally(r); isNew {
			found = append(found, event.Detection())
		}
	}

	// A snapshot that lacks files for want of space is no state to go back to.
	if saved.Incomplete {
		return found
	}
	if o.Previous == nil || r.Previous == nil || !o.previous.Order().After(saved.Order()) {
		r.Previous = &snapshotStub{Ref: refOf(saved), MachineID: o.now.MachineID, Key: o.now.key, Root: tree.EncodeEntry(&saved.Root)}
		r.PoolOutages = o.outages
		r.FileSystems = o.fileSystems
	}
	return found
}

// addToTally records this backup's deletions in r. Related deletions in consecutive backups are summed into one
// event, which addToTally returns. isNew reports whether the user should be notified, because the event has just
// become large enough or has spread to a parent folder.
func (o *Observation) addToTally(r *Record) (event Deletion, isNew bool) {
	// On a full target, each backup is compared with the same complete one, and so finds the earlier deletions again.
	if i := slices.IndexFunc(r.Tallies, func(d deletionTally) bool { return d.Before.ID == o.Previous.ID }); i >= 0 {
		return o.recount(&r.Tallies[i], r.Source)
	}
	if o.summary.Deleted == 0 {
		return Deletion{}, false
	}

	i := slices.IndexFunc(r.Tallies, o.continues)
	if i < 0 || o.now.Incomplete {
		d := deletionTally{Time: o.now.Time, Before: refOf(o.Previous), Entries: o.Previous.Root.Count, Summary: o.summary}
		r.Tallies = append(r.Tallies, d)
		return d.event(r.Source), o.summary.ManyDeleted()
	}

	d := &r.Tallies[i]
	before := *d
	d.Summary.add(o.summary.Counts)
	d.Summary.Visible.add(o.summary.Visible)
	event = d.event(r.Source)
	notified := before.Summary.ManyDeleted() && before.event(r.Source).Path == event.Path
	return event, d.Summary.ManyDeleted() && !notified
}

// recount replaces the counts of d with those of this backup, which was compared with the same snapshot. Its results are
// those of [Observation.addToTally].
func (o *Observation) recount(d *deletionTally, source string) (event Deletion, isNew bool) {
	wasEvent := d.Summary.ManyDeleted()
	if wasEvent && !o.summary.ManyDeleted() {
		return Deletion{}, false
	}

	before := d.event(source)
	if !wasEvent && o.summary.ManyDeleted() {
		d.Time = o.now.Time
	}
	d.Summary = o.summary
	event = d.event(source)
	return event, o.summary.ManyDeleted() && (!wasEvent || before.Path != event.Path)
}

// continues reports whether this backup's deletions should be added to d, a running total of recent deletions. It
// returns false if:
//   - d started more than deletionWindow ago;
//   - the source has since grown back to its earlier size, so the snapshot from before d may lack the newly deleted
//     files; or
//   - either deletion is large and the two are in unrelated folders.
func (o *Observation) continues(d deletionTally) bool {
	grownBack := o.Previous.Root.Count >= d.Entries+uint64(d.Summary.Emptied)
	if o.now.Time.Sub(d.Time) > deletionWindow || grownBack {
		return false
	}
	if !d.Summary.ManyDeleted() && !o.summary.ManyDeleted() {
		return true
	}
	a, b := d.Summary.Deletion().Folder, o.summary.Deletion().Folder
	return subpath.Within(a, b) || subpath.Within(b, a)
}

func (d *Detector) warn(err error) {
	if err != nil && !errors.Is(err, context.Canceled) {
		d.repo.Log.Warn("a mass deletion or ransomware may go unnoticed", zap.Error(err))
	}
}

// detectorNodes reads the directories of any backup of the machine. The ID of a node depends only on its content and the
// key, so it does not matter which repository has it.
type detectorNodes Detector

// NodeData returns an encoded directory node from a local cache or, failing that, from the current target. It never
// contacts other targets, which may hang.
func (n *detectorNodes) NodeData(ctx context.Context, id chunk.ID) ([]byte, error) {
	st := n.repo.Store
	if node := st.CachedNode(id); node != nil {
		return node, nil
	}
	for _, other := range n.others() {
		if node := other.Store.CachedNode(id); node != nil {
			return node, nil
		}
	}

	// This target is reachable, so its repositories under other keys can be asked too.
	for _, other := range n.others() {
		if st.Has(id, nil) || other.Store.TargetID() != st.TargetID() {
			continue
		}
		if node, err := other.Store.NodeData(ctx, id); err == nil {
			return node, nil
		}
	}
	return st.NodeData(ctx, id)
}

// Prefetch does nothing, because a backup finds nearly all nodes in a cache.
func (*detectorNodes) Prefetch(context.Context, []chunk.ID) {}
