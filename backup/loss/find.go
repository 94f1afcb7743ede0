package loss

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

	"coffer/backup/snapshot"
	"coffer/backup/tree"
)

// Query asks for the files of a loss. Loss, Backups and Now are required.
type Query struct {
	Loss      snapshot.Loss
	Backups   []Side // of the source, at all targets, in any order. Those after Now are ignored
	Now       Side   // the backup that lacks the files; with [Side.Empty], it lacks all
	Elsewhere []Side // the present backups of the other sources, to which files may have moved
	ListErr   error  // says which snapshots are damaged or missing, as for [snapshot.MayHide]

	LeftOut     func(name string) bool // reports whether Now lacks a path only because backups leave it out; may be nil
	MountsMayGo bool                   // the files of a mount that has gone are deleted, not absent

	// Restores is the result of [Cache.Restores]. Each entry that these incomplete restores still lack is lost, counted
	// or not. Otherwise, a project would count as back as soon as it has its .git again.
	Restores []time.Time
}

// File is a gone file, and the backup with its newest version that is not garbled.
type File struct {
	Gone
	In Side
}

// Found is the result of [Find]. Its lists are sorted by path.
type Found struct {
	Lost []File // the counted files that are deleted, garbled or absent

	// Along are the entries that went with the lost files, but do not count: links, empty files, second copies, and the
	// files in managed directories. Without them, a deleted project would come back without its history.
	Along []File

	// Awaited are the entries of incomplete restores, also those that are back.
	Awaited []File

	Noise    []File // the files that have replaced garbled files under other names; only Path and In are set
	Edited   int    // number of other counted files that have changed
	LastGood Side   // the oldest backup of the loss that is here; its Snapshot is nil if there is none
	Complete bool   // false: a backup of the loss is not here, so the lists may lack files
}

// Resolved reports whether so few files remain that the loss is over. They must all be merely deleted: one garbled or
// absent file keeps the loss open.
func (f Found) Resolved() bool {
	serious := func(file File) bool { return file.Kind != Deleted }
	return f.Complete && len(f.Lost) < minForLoss && !slices.ContainsFunc(f.Lost, serious)
}

// Dir returns the deepest directory that contains all lost files.
func (f Found) Dir() string {
	if len(f.Lost) == 0 {
		return "/"
	}

	// The list is sorted, so a directory that contains the first and the last file contains all.
	dir := path.Dir(f.Lost[0].Path)
	for !within(dir, f.Lost[len(f.Lost)-1].Path) {
		dir = path.Dir(dir)
	}
	return dir
}

// Below returns the part of f at or below the path dir. It does not change Edited.
func (f Found) Below(dir string) Found {
	outside := func(file File) bool { return !within(dir, file.Path) }
	f.Lost = slices.DeleteFunc(slices.Clone(f.Lost), outside)
	f.Along = slices.DeleteFunc(slices.Clone(f.Along), outside)
	f.Awaited = slices.DeleteFunc(slices.Clone(f.Awaited), outside)

	// Noise next to a single file belongs to it.
	renamed := make(map[string]bool)
	for _, file := range f.Lost {
		renamed[file.Renamed] = true
	}
	unrelated := func(file File) bool { return outside(file) && !renamed[file.Path] }
	f.Noise = slices.DeleteFunc(slices.Clone(f.Noise), unrelated)
	return f
}

// sameRound is the longest time between backups to two targets that are taken to have the same files.
const sameRound = time.Hour

// Find computes the lost files: the counted files of all backups of the loss that q.Now has as deleted, garbled or
// absent. If it cannot read a backup, it returns the files of the others, and an error.
func Find(ctx context.Context, q Query) (Found, error) {
	// q.Now has no time if it comes from [Side.Empty]. Otherwise, it has lost nothing unless it follows the last good
	// backup.
	lacksAll := q.Now.Time.IsZero()
	if !lacksAll && !q.Now.Order().After(q.Loss.From) {
		return Found{Complete: true}, nil
	}

	// Take the backups of folders before q.Now, and find the last good one among them.
	backups := slices.DeleteFunc(slices.Clone(q.Backups), func(b Side) bool {
		return b.Single || (!lacksAll && !b.Order().Before(q.Now.Order()))
	})
	sortSides(backups)
	byOrder := func(b Side, t time.Time) int { return b.Order().Compare(t) }
	first, hasLastGood := slices.BinarySearchFunc(backups, q.Loss.From, byOrder)

	// If a backup of the loss is not here, only the number of files shows that the others have them all.
	found, err := q.find(ctx, backups[first:])
	hasAllBackups := hasLastGood && !snapshot.MayHide(q.ListErr, found.LastGood.Snapshot)
	switch {
	case hasAllBackups:
		found.Complete = true
	case lacksAll:
		// Here, found has all files of the source, so their number cannot rule out an earlier backup.
		found.Complete = q.haveAllReported(ctx, backups[first:])
	default:
		found.Complete = q.haveAll(ctx, backups[first:], found)
	}
	if found.Complete || hasLastGood {
		return found, err
	}

	// The last good backup is not here, so the last complete backup before it stands in.
	for i, b := range slices.Backward(backups[:first]) {
		if !b.Incomplete {
			found, err = q.find(ctx, backups[i:])
			found.Complete = q.Loss.From.Sub(b.Order()) < sameRound && q.haveAll(ctx, backups[i:], found)
			break
		}
	}
	return found, err
}

// haveAll reports whether backups have as many lost files as the loss says. found is the result of q.find for them.
func (q *Query) haveAll(ctx context.Context, backups []Side, found Found) bool {
	// Files may have come back since they were counted.
	return int64(len(found.Lost)) >= q.Loss.Files || q.haveAllReported(ctx, backups)
}

// haveAllReported is like haveAll, but counts the files as of the first backup that reports the loss.
func (q *Query) haveAllReported(ctx context.Context, backups []Side) bool {
	// On a machine that lacks all files, [Notice.Include] has moved the end of the loss.
	to := q.Loss.To
	if q.Now.Time.IsZero() && len(backups) > 0 {
		to = backups[len(backups)-1].Loss.To
	}

	reports := func(b Side) bool { return !b.Incomplete && b.Loss.Open() && b.Loss.To.Equal(to) }
	i := slices.IndexFunc(backups, reports)
	if i < 0 {
		return false
	}
	then := Query{Loss: backups[i].Loss, Now: backups[i], Elsewhere: q.Elsewhere, MountsMayGo: q.MountsMayGo}
	found, err := then.find(ctx, backups[:i])
	return err == nil && int64(len(found.Lost)) >= then.Loss.Files
}

func sortSides(all []Side) {
	slices.SortFunc(all, func(a, b Side) int { return snapshot.OldestFirst(a.Snapshot, b.Snapshot) })
}

// finder compares each backup of a loss with the present one, Query.Now. The backups of a loss reach from the last good
// one (Loss.From) to Loss.To. Gone files that are not counted are collected, too; see [Gone] and [Found].
type finder struct {
	*Query
	files       map[string]*File  // the best version of each gone file, by path
	edited      map[string]bool   // counted files that have a new version
	original    map[string]bool   // gone files that the last good backup has
	awaited     map[string]*File  // Found.Awaited, by path
	noise       map[string]string // for each file with noise under a new name, the file that it has replaced
	comparisons []*comparison     // of each backup of the loss with the present one
	failed      error

	// lostVersions calls [finder.newestLostVersions] at most once. Few losses need it.
	lostVersions func() map[string]tree.Time
}

// find collects the files of backups that q.Now has lost, each in its best version. backups are sorted, oldest first,
// and begin with the last good one.
func (q *Query) find(ctx context.Context, backups []Side) (Found, error) {
	if len(backups) == 0 {
		return Found{}, nil
	}

	f := &finder{
		Query:    q,
		files:    make(map[string]*File),
		edited:   make(map[string]bool),
		original: make(map[string]bool),
		awaited:  make(map[string]*File),
		noise:    make(map[string]string),
	}
	f.lostVersions = sync.OnceValue(func() map[string]tree.Time { return f.newestLostVersions(ctx, backups) })

	// backups[:end] belong to the loss.
	end := len(backups)
	for end > 1 && backups[end-1].Order().After(q.Loss.To) {
		end--
	}

	// If the last good backup is not here, the first one may have the noise of the attack already.
	afterAttack := backups[0].Loss.Garbled && backups[0].Loss.Open() && backups[0].Order().After(q.Loss.From)
	for _, g := range f.compare(ctx, backups[0], nil, nil) {
		f.original[g.Path] = !afterAttack
		f.add(g, backups[0])
	}
	f.compareAll(ctx, backups[:end], nil, f.add)

	// Later backups add no files, but they may have newer versions.
	f.compareAll(ctx, backups[end-1:], f.directories(), func(g Gone, in Side) {
		if f.files[g.Path] != nil && g.Kind != Edited {
			f.keepBetterVersion(g, in)
		}
	})

	for _, order := range q.Restores {
		awaited, err := f.awaitedFiles(ctx, backups, order)
		f.failed = cmp.Or(f.failed, err)
		for _, file := range awaited {
			f.awaited[file.Path] = &file
		}
	}

	found, err := f.result(ctx)
	found.LastGood = backups[0]
	return found, errors.Join(f.failed, err)
}

// newestLostVersions returns the mtime of the newest sound version of each file that has been deleted, garbled or
// absent since the first of the backups. The result is nil if the backup that reports the loss is not here, or if one
// cannot be read.
func (f *finder) newestLostVersions(ctx context.Context, backups []Side) map[string]tree.Time {
	reports := func(b Side) bool { return b.Order().Equal(f.Loss.To) }
	if f.Now.Order().After(f.Loss.To) && !slices.ContainsFunc(backups, reports) {
		return nil
	}

	// Compare each backup with the next one, because a file may have come back before the present backup.
	versions := make(map[string]tree.Time)
	for i, next := range backups[1:] {
		c := &comparison{old: backups[i], fresh: next, inherited: backups[i].History != next.History}
		if c.run(ctx) != nil {
			return nil
		}

		for _, g := range c.gone {
			newest, known := versions[g.Path]
			if g.Kind != Edited && f.isSound(g) && (!known || g.Mtime.Sec > newest.Sec) {
				versions[g.Path] = g.Mtime
			}
		}
	}
	return versions
}

// olderThanLostVersion reports whether a present file with this mtime is older than a version that the loss has taken.
// The user may have restored the file from a disk that lacks this version. If the lost versions are unknown, it returns
// true.
func (f *finder) olderThanLostVersion(name string, mtime tree.Time) bool {
	versions := f.lostVersions()
	newest, wasLost := versions[name]
	return versions == nil || (wasLost && Older(mtime, newest))
}

// isSound reports whether the old version of a gone file is worth a restore. It is not if it is empty, or if it is
// noise in a loss by ransomware.
func (f *finder) isSound(g Gone) bool { return g.content.Size > 0 && !(g.noise && f.Loss.Garbled) }

// compareAll compares each backup except the first with the present one, the newest first, and calls use for the gone
// files. In a checkpoint, it ignores files that were modified before the last complete backup began. visits is as in
// [comparison].
func (f *finder) compareAll(ctx context.Context, backups []Side, visits func(string) bool, use func(Gone, Side)) {
	// Most directories are the same in many backups. The newest backup comes first, so it stands for the others.
	// Inherited backups have a set of their own, because their gone files are absent instead of deleted.
	compared := map[bool]map[directory]bool{false: {}, true: {}}
	for i := len(backups) - 1; i > 0; i-- {
		b := backups[i]
		if !b.Incomplete {
			for _, g := range f.compare(ctx, b, visits, compared[f.inherited(b)]) {
				use(g, b)
			}
			continue
		}

		// A checkpoint takes most files from an earlier backup, which may be months old. Only its new files count.
		since := lastBegin(backups[:i])
		for _, g := range f.compare(ctx, b, visits, nil) {
			if g.Mtime.Sec >= since.Unix() {
				use(g, b)
			}
		}
	}
}

// lastBegin returns when the last complete backup began, or the zero time.
func lastBegin(backups []Side) time.Time {
	for _, b := range slices.Backward(backups) {
		if !b.Incomplete {
			return b.Time
		}
	}
	return time.Time{}
}

// inherited reports whether the files that only b has are absent, because an earlier machine has made b.
func (f *finder) inherited(b Side) bool { return f.Loss.Absent && b.History != f.Now.History }

// compare returns the files of b that are gone now. visits and compared are as in [comparison]. After an error, it
// returns the files found so far, and keeps the first error in f.failed.
func (f *finder) compare(ctx context.Context, b Side, visits func(string) bool, compared map[directory]bool) []Gone {
	c := &comparison{
		old:         b,
		fresh:       f.Now,
		inherited:   f.inherited(b),
		mountsMayGo: f.MountsMayGo,
		visits:      visits,
		compared:    compared,
	}

	// A new machine has compared its files only with the garbled ones, so it cannot know yet whether they are old.
	c.tooOld = f.olderThanLostVersion
	if f.Loss.Garbled && b.History != f.Now.History {
		c.tooOld = func(string, tree.Time) bool { return true }
	}

	// Only the backup that opened the loss could ask the disk whether files are hidden. Here, the times of the
	// directory decide, because a deletion would have changed them.
	if f.Loss.Absent {
		c.hidden = func(_ string, old, fresh *tree.Entry) bool {
			return old.Mtime == fresh.Mtime && old.Ctime == fresh.Ctime
		}
	}

	err := c.run(ctx)
	if err != nil && f.failed == nil {
		f.failed = fmt.Errorf("comparing backup %.8s: %w", b.ID, err)
	}

	// Keep the comparisons of the backups of the loss, because withoutMoved needs their arrivals. For these backups,
	// visits is nil.
	gone := c.gone
	c.gone = nil
	if visits == nil {
		f.comparisons = append(f.comparisons, c)
	}
	return gone
}

// add records a gone file of a backup that belongs to the loss. An edited file is only noted for Found.Edited. If
// several backups have the file, the best version and the most serious kind stay.
func (f *finder) add(g Gone, in Side) {
	if g.Kind == Edited {
		sound := !g.noise || f.original[g.Path]
		f.edited[g.Path] = f.edited[g.Path] || (g.Counted && sound)
		return
	}

	// Without ransomware, noise next to a deleted file is a coincidence.
	if g.Renamed != "" && !f.Loss.Garbled {
		g.Kind = Deleted
		g.Renamed = ""
	}
	if g.Renamed != "" {
		f.noise[g.Renamed] = g.Path
	}

	file := f.files[g.Path]
	if file == nil {
		f.files[g.Path] = &File{Gone: g, In: in}
		return
	}
	f.keepBetterVersion(g, in)
	file.escalate(g)
}

// keepBetterVersion replaces the version of a gone file if g is a better one: sound versions come first, and then newer
// ones.
func (f *finder) keepBetterVersion(g Gone, in Side) {
	file := f.files[g.Path]

	// Each backup needs a restore of its own, so an unchanged file stays with the backup in which it was found first.
	unchanged := g.content == file.content && g.ctime == file.ctime && g.Counted == file.Counted
	better := !unchanged && snapshot.OldestFirst(in.Snapshot, file.In.Snapshot) > 0
	if f.isSound(g) != f.isSound(file.Gone) {
		better = f.isSound(g)
	}
	if !better {
		return
	}

	// Only the backups of the loss decide how the file has gone.
	g.Kind = file.Kind
	g.Renamed = file.Renamed
	g.Counted = g.Counted || file.Counted
	*file = File{Gone: g, In: in}
}

// escalate takes the kind of other if it is more serious. Only some backups can tell that a file is garbled or absent.
func (g *Gone) escalate(other Gone) {
	if other.Kind > g.Kind {
		g.Kind = other.Kind
		g.Renamed = other.Renamed
		g.Counted = g.Counted || other.Counted
	}
}

// directories returns a function that accepts the directories above the gone files.
func (f *finder) directories() func(string) bool {
	dirs := make(map[string]bool)
	for name := range f.files {
		for dir := path.Dir(name); !dirs[dir]; dir = path.Dir(dir) {
			dirs[dir] = true
		}
	}
	return func(dir string) bool { return dirs[dir] }
}

// result decides for each gone file whether it is lost, goes along with lost files, or is not missed.
func (f *finder) result(ctx context.Context) (Found, error) {
	var files []File
	for _, name := range slices.Sorted(maps.Keys(f.files)) {
		if file := f.files[name]; f.isWanted(file) {
			files = append(files, *file)
		}
	}
	files, copies, err := f.withoutMoved(ctx, files)

	var found Found
	found.Lost, found.Along = f.classify(files, copies)
	for _, name := range slices.Sorted(maps.Keys(f.awaited)) {
		found.Awaited = append(found.Awaited, *f.awaited[name])
	}

	// back contains the paths that a restore brings back. Only their noise must move away, and they do not count as
	// edited.
	back := make(map[string]bool)
	for _, file := range slices.Concat(found.Lost, found.Along) {
		back[file.Path] = true
	}
	for _, name := range slices.Sorted(maps.Keys(f.noise)) {
		if back[f.noise[name]] {
			found.Noise = append(found.Noise, File{Gone: Gone{Path: name}, In: f.files[f.noise[name]].In})
		}
	}
	for name, counted := range f.edited {
		if counted && !back[name] {
			found.Edited++
		}
	}
	return found, err
}

// classify returns those of files that are lost, and those that went along with them. A counted file is lost, unless it
// was deleted and copies has found its content in the present backup. Any other file goes along if it is absent, was
// garbled by ransomware, or was deleted in the same [Gone.scope] as a lost file. An awaited file is always lost.
func (f *finder) classify(files []File, copies *search) (lost, along []File) {
	var rest []File
	scopes := make(map[string]bool)
	for _, file := range files {
		hasCopy := file.Kind == Deleted && copies.has(file.content)
		switch {
		case file.Counted && !hasCopy:
			lost = append(lost, file)
			scopes[file.scope()] = true
		case f.awaited[file.Path] != nil:
			lost = append(lost, file)
		default:
			rest = append(rest, file)
		}
	}

	for _, file := range rest {
		// Programs replace their own files by noise, too, but not under the old name.
		keepsName := file.Renamed == "" || strings.HasPrefix(file.Renamed, file.Path)
		byRansomware := file.Kind == Garbled && f.Loss.Garbled && keepsName
		if byRansomware || file.Kind == Absent || (file.Kind == Deleted && scopes[file.scope()]) {
			along = append(along, file)
		}
	}
	return lost, along
}

// scope returns the deepest directory above the file that is still there. Entries with the same scope went together.
func (g *Gone) scope() string { return path.Dir(cmp.Or(g.vanished, g.Path)) }

// isWanted reports whether the user may want a gone file back. She does not want noise that ransomware has written
// during the loss, or a file that backups leave out now.
func (f *finder) isWanted(file *File) bool {
	byRansomware := f.Loss.Garbled && file.noise && file.Kind != Absent && !f.original[file.Path]
	leftOut := file.missing && f.LeftOut != nil && f.LeftOut(file.Path)
	return !byRansomware && !leftOut
}

// withoutMoved returns files without the counted files that have only moved. A file has moved if its content has
// arrived at a path in the present backup, or if it was deleted and another source has its content.
//
// copies tells which deleted files have their content anywhere in the present backup. For a file that has not moved,
// this is a second copy that was there before. After an error, both results are usable, but may miss moves and copies.
func (f *finder) withoutMoved(ctx context.Context, files []File) (_ []File, copies *search, err error) {
	arrived := newSearch(f.Now.Key)
	copies = newSearch(f.Now.Key)
	if len(files) == 0 {
		return nil, copies, nil
	}

	var deleted []*Gone
	for i := range files {
		arrived.want(files[i].content)
		if files[i].Kind == Deleted {
			copies.want(files[i].content)
			deleted = append(deleted, &files[i].Gone)
		}
	}

	// Look in the new and changed files of the present backup, then in all its files, and then in the other sources.
	for _, compared := range f.comparisons {
		err = errors.Join(err, compared.eachArrival(ctx, arrived.see))
	}
	err = errors.Join(err, copies.lookIn(ctx, f.Now))
	elsewhere := findElsewhere(ctx, f.Now, f.Elsewhere, deleted)

	// Only counted files are removed. The others mostly belong to programs, which write equal files all the time, so an
	// equal content does not prove a move. A garbled file always stays, because noise has taken its place.
	files = slices.DeleteFunc(files, func(file File) bool {
		return file.Counted && file.Kind != Garbled && (arrived.has(file.content) || elsewhere[file.Path])
	})
	return files, copies, err
}

// findElsewhere returns the paths of those gone files of a source whose contents the backups of other sources have.
func findElsewhere(ctx context.Context, source Side, others []Side, gone []*Gone) map[string]bool {
	found := make(map[string]bool)
	for _, other := range others {
		s := newSearch(other.Key)
		for _, g := range gone {
			s.want(g.content)
		}

		// If a backup cannot be read, the files count as lost, which is the safe side.
		_ = s.lookIn(ctx, other)

		// A source around or inside this one has the same file until its next backup.
		for _, g := range gone {
			otherFile := func(name string) bool { return other.fullPath(name) != source.fullPath(g.Path) }
			found[g.Path] = found[g.Path] || s.hasAt(g.content, otherFile)
		}
	}
	return found
}
