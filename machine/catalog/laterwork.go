package catalog

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"time"

	"coffer/backup/choose"
	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/backup/restore"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/human"
	"coffer/internal/ignore"
	"coffer/internal/subpath"
	"coffer/machine"
)

// A rewind, which is an exact restore in place, moves away everything that was written after its snapshot. After
// an attack those files are often encrypted, although a later snapshot has them intact. The rewind therefore also
// restores the later work: for each file, the newest version in a later snapshot that is neither on the disk nor in the
// rewind's own snapshot. That rule needs no guess about which content is the good one.
//
// So that there is one place to look, the files that a rewind moves away join the later work unless they look encrypted. A
// version that such a file displaces there goes to Replaced, so a wrong guess loses nothing.
//
// Other restores include the later work if they pass over later snapshots on coffer's advice: a restore of a previous
// machine's folder from before an attack, and one of the files that went missing in a mass deletion.

// LaterWork says where a rewind has put the later work.
type LaterWork struct {
	Files   int      `json:"files"`
	Folders []string `json:"folders"` // one at the top of each source or disk that has later work
}

const laterWorkDirLayout = "Later work 2006-01-02 15.04"

// laterWorkDirPattern matches the names of the folders for later work, which no rewind moves away.
var laterWorkDirPattern = regexp.MustCompile(`^Later work \d{4}-\d\d-\d\d \d\d\.\d\d( \d+)?$`)

// laterFile is a version of a file in a snapshot after the one that a rewind restores.
type laterFile struct {
	snapshot *snapshot.Snapshot
	name     string // in the snapshot, without a leading slash
	entry    tree.Entry
	content  uint64
	seen     time.Time // the last time at which it is known to have been the current version, as in [snapshot.Snapshot.Order]
}

// newLaterFile returns the version e of the named file in x.
func newLaterFile(x *snapshot.Snapshot, name string, e *tree.Entry) laterFile {
	u, _ := x.UnreadAt(name)
	v := laterFile{snapshot: x, name: name[1:], entry: *e, content: snapshot.ContentHash(e), seen: u.Order}

	// An exception may have no date, or that of the oldest copy in a directory, but a file is read after it is written.
	t := cmp.Or(e.Ctime, e.Mtime)
	if written := time.Unix(t.Sec, int64(t.Nsec)); written.After(x.Order()) {
		v.seen = x.Order()
	} else if written.After(v.seen) {
		v.seen = written
	}
	return v
}

func (f laterFile) looksEncrypted() bool { return f.entry.Flags&tree.HighEntropy != 0 }

// sortBySeen sorts the versions of a file, which are in the order of their snapshots, newest first. Between repositories,
// that order is misleading, because a snapshot that did not read the file, as on a full target, repeats an old copy.
func (pf *preflight) sortBySeen(versions []laterFile) {
	latest := make(map[*machine.Repository]time.Time)
	for i, v := range slices.Backward(versions) {
		repo := pf.fullCatalog.Repository(v.snapshot)
		if v.seen.After(latest[repo]) {
			latest[repo] = v.seen
		}
		versions[i].seen = latest[repo]
	}
	slices.SortStableFunc(versions, func(a, b laterFile) int { return b.seen.Compare(a.seen) })
}

// laterSnapshots returns the reachable and trusted snapshots that follow the one of p, newest first. Incomplete
// snapshots count too, because on a full target they have the only copies. Those of a successor count only for a rewind,
// since no other restore moves that machine's work away.
func (pf *preflight) laterSnapshots(ctx context.Context, p PlanEntry, rewind bool) (later []*snapshot.Snapshot, err error) {
	if pf.fullCatalog == nil {
		pf.fullCatalog = pf.cat
	}
	if query := pf.fullCatalog.query; query.UntilID != "" {
		query.UntilID = ""
		full, err := Open(ctx, pf.cat.Machine, query)
		if err != nil {
			return nil, err
		}
		pf.fullCatalog = full
	}

	reachable := map[[32]byte]bool{p.Snapshot.Root.Subtree: true}
	var offline []choose.Backup
	for _, b := range slices.Backward(pf.fullCatalog.candidates()) {
		switch {
		case b.Source != p.Snapshot.Source || b.LocalDir != LocalDir(p.Snapshot) || b.SingleFile || !b.Order().After(p.Snapshot.Order()):
		case b.MachineID != p.Snapshot.MachineID && !rewind:
		case b.Offline == "":
			later = append(later, b.Snapshot)
			reachable[b.Root.Subtree] = true
		default:
			offline = append(offline, b)
		}
	}

	var unsearched []string
	for _, b := range offline {
		if !reachable[b.Root.Subtree] {
			unsearched = append(unsearched, b.Offline)
		}
	}
	for _, t := range pf.fullCatalog.offline {
		if t.hasUncachedAfter(p.Snapshot) { // ransomware may have encrypted the cache too
			unsearched = append(unsearched, t.name)
		}
	}

	for _, target := range unsearched {
		pf.laterWorkGaps = append(pf.laterWorkGaps, report.Gap{
			Kind: report.Offline,
			Text: fmt.Sprintf("%q is not connected, and may have more of your later work.", target),
			Hint: advice.Say("Connect it once this computer is clean, and repeat this.").Then(machine.GoneHint(target)),
		})
	}
	pf.laterWorkGaps = report.Distinct(pf.laterWorkGaps)
	return later, nil
}

// findLaterWork adds the later work of p to pf, and records which of the displaced files a snapshot holds. Errors
// become gaps, because they must not prevent the rewind.
func (pf *preflight) findLaterWork(ctx context.Context, p PlanEntry, r restore.Options) {
	later, err := pf.laterSnapshots(ctx, p, r.Exact)
	if len(later) > 0 {
		err = pf.collectLaterWork(ctx, p, r, later)
	}
	if err != nil {
		pf.laterWorkGaps = append(pf.laterWorkGaps, unreadableGap("Some of your later work may be missing", err))
	}
}

func (pf *preflight) collectLaterWork(ctx context.Context, p PlanEntry, r restore.Options, later []*snapshot.Snapshot) error {
	versions, available, failed := pf.laterVersions(ctx, p, r, later)

	indexed := make(map[*machine.Repository]bool)
	for _, x := range later {
		if repo := pf.fullCatalog.Repository(x); !indexed[repo] {
			indexed[repo] = true
			failed = cmp.Or(failed, repo.Store.Refresh(ctx))
		}
	}

	offered := pf.findOnDisk(ctx, p, versions, available)
	pf.pickLaterVersions(LocalDir(p.Snapshot), versions, available, offered, r.Exact)
	return cmp.Or(ctx.Err(), failed)
}

// findOnDisk adds to available the contents of the versions that are in their place or in Replaced. It returns those that
// are in a folder of later work.
func (pf *preflight) findOnDisk(
	ctx context.Context, p PlanEntry, versions map[string][]laterFile, available map[uint64]bool,
) (offered map[uint64]bool) {
	// An interrupted or earlier rewind has already moved some of the files.
	top := LocalDir(p.Snapshot)
	tops := append(pf.cat.Machine.KnownMountPoints(), top)
	for _, f := range pf.cat.Machine.Settings.Folders {
		tops = append(tops, f.Path)
	}
	earlier := make(map[string][]string)
	for _, dir := range tops {
		if subpath.Contains(top, dir) || subpath.Contains(dir, top) { // each disk and each nested source has its own Replaced
			earlier[dir] = priorRestoreDirs(dir, p.Snapshot.Time)
		}
	}

	offered = make(map[uint64]bool)
	for file, all := range versions {
		for _, v := range all {
			repo := pf.fullCatalog.Repository(v.snapshot)
			displaced := pf.displaced[file]
			if (displaced != nil || !available[v.content]) && matchesLocalFile(ctx, repo.Browser, &v.entry, file) {
				available[v.content] = true
				if displaced != nil && !displaced.saved() && !v.snapshot.IsCheckpoint() && repo.HasData(ctx, &v.entry) && looksEncrypted(file) {
					displaced.backup = &v
				}
			}

			for _, moved := range earlierCopies(earlier, file) {
				found := available
				if moved.laterWork {
					found = offered
				}
				found[v.content] = found[v.content] || matchesLocalFile(ctx, repo.Browser, &v.entry, moved.path)
			}
		}
	}
	return offered
}

// pickLaterVersions adds to pf the newest version of each file that is not available, unless it has been offered before.
func (pf *preflight) pickLaterVersions(top string, versions map[string][]laterFile, available, offered map[uint64]bool, rewind bool) {
	chosen := make(map[string]bool)
	for _, file := range slices.Sorted(maps.Keys(versions)) {
		// The logs of a database come back with it.
		if db, isLog := osfs.DatabaseOf(file); isLog && chosen[db] {
			continue
		}

		// Only a rewind has a reason to doubt the files on the disk.
		if !rewind && available[versions[file][0].content] {
			continue
		}
		candidates := slices.DeleteFunc(versions[file], func(v laterFile) bool { return available[v.content] && !offered[v.content] })
		for i, v := range candidates {
			// If the disk no longer has the encrypted version, that one is the newest. The newest version that does not
			// look encrypted is then offered as well, so a wrong guess only adds a file.
			noise := v.looksEncrypted()
			if (i == 0 || !noise) && !offered[v.content] {
				chosen[file] = true
				pf.laterFiles = append(pf.laterFiles, v)
				pf.countLaterVersion(file, v)
				pf.laterWorkBytes[filepath.ToSlash(top)] += blocksOf(v.entry.Size)
			}
			if !noise {
				break
			}
		}
	}
}

// countLaterVersion adds v, a version of the local file, to the preview, unless the file on the disk takes its place. An empty
// file never does.
func (pf *preflight) countLaterVersion(file string, v laterFile) {
	size, moves := pf.intact[file]
	if size == 0 {
		delete(pf.intact, file)
	}
	if !moves {
		pf.LaterWork.add(file, v.entry.Size)
	}
}

// recordIntact records the file d, which a rewind would move away or discard, unless it looks encrypted. joins says
// whether it may then join the later work.
func (pf *preflight) recordIntact(d restore.Difference, joins bool) {
	file := filepath.FromSlash(d.Path)
	if d.OldSize > 0 && looksEncrypted(file) {
		return
	}
	pf.Intact.add(file, d.OldSize)
	if joins {
		pf.intact[file] = d.OldSize
		pf.LaterWork.add(file, d.OldSize)
	}
}

// isLater reports whether a local file that a rewind moves away is later work. The logs of a database go with it.
func (pf *preflight) isLater(file string) bool {
	if db, isLog := osfs.DatabaseOf(file); isLog {
		file = db
	}
	_, intact := pf.intact[file]
	return intact
}

// laterVersions returns the distinct versions of each file of p in the later snapshots, newest first and by local path,
// and the contents that the rewind itself restores. After an error, the results lack what could not be read.
func (pf *preflight) laterVersions(
	ctx context.Context, p PlanEntry, r restore.Options, later []*snapshot.Snapshot,
) (versions map[string][]laterFile, restored map[uint64]bool, failed error) {
	// Content under different keys cannot be compared, so the size and time have to show that nothing was written.
	type stamp struct {
		file  string
		size  int64
		mtime tree.Time
	}
	hasOtherKey := func(x *snapshot.Snapshot) bool {
		return pf.fullCatalog.Repository(x).KeyAge != p.Listing.Repo(p.Snapshot).KeyAge
	}
	keysDiffer := slices.ContainsFunc(later, hasOtherKey)
	unwritten := make(map[stamp]bool)

	top := LocalDir(p.Snapshot)
	restored = make(map[uint64]bool)
	var walk snapshot.FileWalk
	failed = walk.Walk(ctx, p.Repo().Browser, p.Snapshot, top, func(file string, e *tree.Entry) {
		if subpath.Contains(p.Path, file) {
			restored[snapshot.ContentHash(e)] = true
		}
		if keysDiffer {
			unwritten[stamp{file, e.Size, e.Mtime}] = true
		}
	})

	versions = make(map[string][]laterFile)
	excluded := ignore.New(r.Exclude)
	for _, x := range later {
		otherKey := hasOtherKey(x)
		err := walk.Walk(ctx, pf.fullCatalog.Repository(x).Browser, x, top, func(file string, e *tree.Entry) {
			name, _ := pathIn(x, file)
			v := newLaterFile(x, name, e)
			known := slices.IndexFunc(versions[file], func(other laterFile) bool { return other.content == v.content })
			if known >= 0 && v.seen.After(versions[file][known].seen) {
				versions[file][known].seen = v.seen
			}
			if known >= 0 || e.Size == 0 || !subpath.Contains(p.Path, file) || restoreSkips(r, excluded, v.name) {
				return
			}
			if otherKey && unwritten[stamp{file, e.Size, e.Mtime}] {
				restored[v.content] = true
			}
			versions[file] = append(versions[file], v)
		})
		failed = cmp.Or(failed, err)
	}

	for _, all := range versions {
		pf.sortBySeen(all)
	}
	return versions, restored, failed
}

// restoreSkips reports whether a restore with the options r skips the named file, or a directory above it. excluded is the
// compiled form of r.Exclude.
func restoreSkips(r restore.Options, excluded ignore.Rules, file string) bool {
	for name := file; name != "."; name = path.Dir(name) {
		if isDir := name != file; r.Skip(name, isDir) || excluded.Match(name, isDir) {
			return true
		}
	}
	return false
}

// earlierCopy is a place to which an earlier restore may have moved or written a file.
type earlierCopy struct {
	path      string
	laterWork bool // otherwise, it is in Replaced
}

// earlierCopies returns the places for file in dirs, which has the results of [priorRestoreDirs] by their top.
func earlierCopies(dirs map[string][]string, file string) (copies []earlierCopy) {
	for top, below := range dirs {
		rel, err := filepath.Rel(top, file)
		if err != nil || !filepath.IsLocal(rel) {
			continue
		}
		for _, dir := range below {
			copies = append(copies, earlierCopy{path: filepath.Join(dir, rel), laterWork: filepath.Dir(dir) == top})
		}
	}
	return copies
}

// priorRestoreDirs returns the folders at top into which restores have put replaced files or later work since a time.
func priorRestoreDirs(top string, since time.Time) (dirs []string) {
	for _, parent := range []string{top, filepath.Join(top, restore.Replaced)} {
		// Without these folders, a rewind only offers more.
		entries, _ := os.ReadDir(parent)
		for _, e := range entries {
			if !e.IsDir() || (parent == top && !laterWorkDirPattern.MatchString(e.Name())) {
				continue
			}
			if info, err := e.Info(); err == nil && (parent == top || !info.ModTime().Before(since.Add(-time.Minute))) {
				dirs = append(dirs, filepath.Join(parent, e.Name()))
			}
		}
	}
	return dirs
}

// matchesLocalFile reports whether the local file has the content of the saved file e. An unreadable file does not.
func matchesLocalFile(ctx context.Context, in *snapshot.Browser, e *tree.Entry, file string) bool {
	dir, err := osfs.Open(filepath.Dir(file))
	if err != nil {
		return false
	}
	defer dir.Close()

	var now tree.Entry
	if dir.Stat(filepath.Base(file), &now) != nil || now.Type != tree.File || now.Size != e.Size {
		return false
	}
	hasCtime := dir.Kind().HasChangeTime() && e.Ctime != tree.Time{}
	if hasCtime && e.Ctime == now.Ctime && e.Mtime == now.Mtime && e.Inode == now.Inode {
		return true
	}

	f, err := dir.File(filepath.Base(file))
	if err != nil {
		return false
	}
	defer f.Close()
	return in.MatchesFile(ctx, e, f)
}

// writeLaterWork restores the later work that the preflight has found, as part of the same undoable operation as the restore o.
// more says whether that operation continues afterwards.
func (pf *preflight) writeLaterWork(ctx context.Context, o RestoreOptions, more bool) {
	type batch struct {
		snapshot  *snapshot.Snapshot
		encrypted uint8
	}
	names := make(map[batch]map[string]bool)
	for _, v := range pf.laterFiles {
		b := batch{v.snapshot, v.entry.Flags & tree.HighEntropy}
		if names[b] == nil {
			names[b] = make(map[string]bool)
		}
		for name := v.name; name != "."; name = path.Dir(name) {
			names[b][name] = true
		}
	}

	// Of two versions of a file, one does not look encrypted. It is written last, and so displaces the other.
	batches := slices.SortedFunc(maps.Keys(names), func(a, b batch) int {
		return cmp.Or(cmp.Compare(a.encrypted, b.encrypted), snapshot.OldestFirst(a.snapshot, b.snapshot))
	})

	for i, b := range slices.Backward(batches) {
		x := b.snapshot

		// The malware may be among these files.
		r := restore.Options{To: pf.laterDir(LocalDir(x)), Quarantine: true, UndoLog: o.undoFile(pf.cat.Machine), Command: o.Command, MoreFollow: more || i > 0}
		writeOnly(&r, names[b])
		release := pf.fullCatalog.listingOf(x).Target.DiskUse().Hold()
		written, err := pf.fullCatalog.Repository(x).Restore(ctx, x, r)
		release()

		if err != nil {
			written.Failed = append(written.Failed, report.NewFileError(r.To, err))
		}
		pf.laterWorkGaps = append(pf.laterWorkGaps, FailedGaps(written.Failed)...)
	}
}

// laterDir returns the folder for the later work of the source at top. The first call picks an unused name.
func (pf *preflight) laterDir(top string) string {
	if dir, known := pf.laterDirs[top]; known {
		return dir
	}

	first := filepath.Join(top, time.Now().Format(laterWorkDirLayout))
	dir := first
	for n := 2; disk.Exists(dir); n++ {
		dir = first + " " + strconv.Itoa(n)
	}
	pf.laterDirs[top] = dir
	return dir
}

// countLaterWork sets r.LaterWork from the files in the given folders, and in those of r.KeptIn that are for later work.
func (r *RestoreResult) countLaterWork(written map[string]string) {
	dirs := slices.Collect(maps.Values(written))
	for dir := range r.KeptIn {
		if laterWorkDirPattern.MatchString(path.Base(dir)) {
			dirs = append(dirs, filepath.FromSlash(dir))
			delete(r.KeptIn, dir)
		}
	}
	slices.Sort(dirs)

	for _, dir := range slices.DeleteFunc(slices.Compact(dirs), func(dir string) bool { return !disk.Exists(dir) }) {
		r.LaterWork.Folders = append(r.LaterWork.Folders, dir)
		var unread error
		err := filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error {
			if err == nil && !e.IsDir() {
				r.LaterWork.Files++
			}
			unread = cmp.Or(unread, err)
			return nil
		})
		if err := cmp.Or(err, unread); err != nil {
			text := fmt.Sprintf("There may be more later work than coffer could count: %v.", err)
			r.Notes = append(r.Notes, report.Gap{Kind: report.Failed, Text: text})
		}
	}
}

// trimLaterWork drops the later work on a disk that exceeds the given number of bytes, and reports it as a gap. Files that
// look encrypted go first, which changes only what the user has to fetch by hand.
func (pf *preflight) trimLaterWork(disk, bytes int64) {
	slices.SortStableFunc(pf.laterFiles, func(a, b laterFile) int {
		return cmp.Or(cmp.Compare(a.entry.Flags&tree.HighEntropy, b.entry.Flags&tree.HighEntropy), cmp.Compare(a.entry.Size, b.entry.Size))
	})

	var left []laterFile
	pf.laterFiles = slices.DeleteFunc(pf.laterFiles, func(v laterFile) bool {
		if pf.disks[filepath.ToSlash(LocalDir(v.snapshot))] != disk {
			return false
		}
		if size := blocksOf(v.entry.Size); size <= bytes {
			bytes -= size
			return false
		}
		left = append(left, v)
		return true
	})
	if len(left) == 0 {
		return
	}

	first := config.FolderName(filepath.Join(LocalDir(left[0].snapshot), left[0].name))
	pf.laterWorkGaps = append(pf.laterWorkGaps, report.Gap{
		Kind: report.NotWritten,
		Text: fmt.Sprintf("There was no room for the later versions of %s, such as %s. They are still in the backups.",
			human.Count(len(left), "file"), first),
		Hint: advice.Say("Free some space, and repeat this.").
			Do("Or list its versions", action.Find.For(first).With(pf.cat.Options()...)),
	})
}
