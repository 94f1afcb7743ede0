package loss

import (
	"cmp"
	"context"
	"path"
	"slices"
	"strings"

	"coffer/backup/internal/chunk"
	"coffer/backup/osfs"
	"coffer/backup/tree"
)

// Kind says how a file has gone.
type Kind uint8

// The kinds of a gone file.
const (
	Edited  Kind = iota + 1 // an ordinary new version has replaced it
	Deleted                 // it is missing or empty
	Garbled                 // it had no noise, and noise has replaced it, under its name or under a new name next to it
	Absent                  // the user cannot have deleted it: this machine never had it, or its disk is out of reach
)

// Gone is an entry of an old backup that a new backup lacks.
type Gone struct {
	Path string // inside the source; begins with "/"
	Kind Kind

	// Counted is false if programs manage a directory above the file, because they delete many files all the time. It
	// is also false for links, empty directories and, unless they are absent, empty files.
	Counted bool

	Mtime   tree.Time
	Renamed string // for Garbled: the path of the noise, if it has another name

	content  content
	ctime    int64  // Unix seconds; 0: unknown
	noise    bool   // the old version has noise
	gotNoise bool   // only the new version has noise
	missing  bool   // the new backup does not have its name
	vanished string // the highest directory above it that the new backup lacks; "": none
}

// Compare lists the entries at or below the path dir that old has, and that fresh has lost. It leaves out files whose
// content is anywhere in fresh, unless they are garbled. If the two have different keys, it compares sizes and times.
func Compare(ctx context.Context, old, fresh Side, dir string) ([]Gone, error) {
	c := &comparison{old: old, fresh: fresh, visits: pathTo(dir)}
	if err := c.run(ctx); err != nil {
		return nil, err
	}

	gone := slices.DeleteFunc(c.gone, func(g Gone) bool { return !within(dir, g.Path) })
	everywhere := newSearch(fresh.Key)
	for _, g := range gone {
		everywhere.want(g.content)
	}
	if err := everywhere.lookIn(ctx, fresh); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(gone, func(g Gone) bool { return g.Kind != Garbled && everywhere.has(g.content) }), nil
}

// pathTo returns a function that accepts the directories above, at and below dir.
func pathTo(dir string) func(string) bool {
	return func(name string) bool { return within(dir, name) || within(name, dir) }
}

// comparison walks the directories that differ between two backups. Set old and fresh, and call run once.
type comparison struct {
	old, fresh  Side
	inherited   bool                  // another machine made old, so the entries that fresh lacks are absent
	onlyCounted bool                  // skip managed directories, unless their files would be absent
	mountsMayGo bool                  // the files of a mount that has gone are deleted, not absent
	visits      func(dir string) bool // nil: all directories
	compared    map[directory]bool    // if not nil: old directories that other comparisons with fresh have visited
	known       *differences          // may be nil

	// tooOld is asked about each sound file of fresh that is older than in old. If it returns true, the file is absent.
	// It may be nil.
	tooOld func(name string, mtime tree.Time) bool

	// hidden reports whether the files that a directory has lost are out of reach, and not deleted. It may be nil.
	hidden func(dir string, old, fresh *tree.Entry) bool

	gone     []Gone    // includes files that have moved
	arrivals []arrival // entries of fresh that old does not have at this path
}

// directory is a state of a directory.
type directory struct {
	path    string
	subtree chunk.ID
}

// arrival is an entry that is new or changed in the fresh backup. A gone file may have moved there.
type arrival struct {
	path    string
	entry   tree.Entry
	newName bool // the old backup has no entry of this name
}

// comparedDir is a directory, with the properties that all files below it inherit.
type comparedDir struct {
	path     string
	counted  bool   // its files count for a loss, because no program manages it; see [Gone]
	absent   bool   // its gone files are [Absent]
	vanished string // the highest directory at or above it that the new backup lacks; "": none
}

// run fills c.gone and c.arrivals. First it walks both backups from the top, and compares the entries of equal paths.
// Then it looks for files that ransomware has encrypted under a new name, because the walk takes them for deleted.
func (c *comparison) run(ctx context.Context) error {
	// The files at the top count for a loss. If another machine made the old backup, all gone files are absent.
	top := comparedDir{path: "/", counted: true, absent: c.inherited}
	if err := c.dir(ctx, top, &c.old.Root, &c.fresh.Root); err != nil {
		return err
	}
	return c.findRenamed(ctx)
}

// dir compares the directory old with the entry fresh, which may be nil or of another type. It works out whether the
// gone files in it are counted or absent, reads both lists of entries, and compares them.
func (c *comparison) dir(ctx context.Context, at comparedDir, old, fresh *tree.Entry) error {
	unchanged := isDir(fresh) && c.old.Key == c.fresh.Key && old.Subtree == fresh.Subtree
	if unchanged || !c.enters(at.path, old) {
		return nil
	}

	// The files of a disk that is no longer mounted are absent. The source itself is never managed, whatever its name
	// is.
	if at.path != "/" {
		mountGone := old.Flags&tree.Mounted != 0 && (!isDir(fresh) || fresh.Flags&tree.Mounted == 0)
		at.absent = at.absent || (mountGone && !c.mountsMayGo)
		at.counted = at.counted && !isManaged(path.Base(at.path))
	}
	if !isDir(fresh) {
		at.vanished = cmp.Or(at.vanished, at.path)
	}
	if c.skips(at) {
		return nil
	}

	// Read the entries, unless the scan has noted their differences. The fresh entries come first: if they show a
	// working tree of Git, the old ones may not be needed.
	var err error
	olds, news, known := c.known.between(old, fresh)
	if !known {
		news, err = c.fresh.entries(ctx, at.path, fresh)
		if err != nil {
			return err
		}
	}
	at.counted = at.counted && !c.isWorkingTree(at.path, news)
	if c.skips(at) {
		return nil
	}
	if !known {
		olds, err = c.old.entries(ctx, at.path, old)
		if err != nil {
			return err
		}
	}

	return c.entries(ctx, at, olds, news, c.hides(at, old, fresh, olds, news))
}

// hides reports whether the entries that a directory has lost are out of reach, and not deleted. It asks c.hidden only
// if so many entries have vanished that they would open a loss.
func (c *comparison) hides(at comparedDir, old, fresh *tree.Entry, olds, news []tree.Entry) bool {
	if c.hidden == nil || !at.counted || !isDir(fresh) {
		return false
	}
	return countVanished(olds, news) >= minForLoss && c.hidden(at.path, old, fresh)
}

// entries compares two states of a directory. If hides is true, the names that only olds has are absent.
func (c *comparison) entries(ctx context.Context, at comparedDir, olds, news []tree.Entry, hides bool) error {
	for before, now := range tree.Pairs(olds, news) {
		if before != nil && isLog(before, olds) {
			continue
		}

		in := at
		in.absent = at.absent || (hides && now == nil)
		if err := c.entry(ctx, in, before, now); err != nil {
			return err
		}
	}
	return nil
}

// countVanished returns the number of entries at and below the names that only olds has.
func countVanished(olds, news []tree.Entry) (n uint64) {
	for before, now := range tree.Pairs(olds, news) {
		if now == nil {
			n += 1 + before.Count
		}
	}
	return n
}

// enters reports whether the comparison must look at an old directory. It records the directory in c.compared, so that
// later comparisons skip the same state of it.
func (c *comparison) enters(dir string, old *tree.Entry) bool {
	if c.visits != nil && !c.visits(dir) {
		return false
	}
	if c.compared == nil {
		return true
	}

	state := directory{path: dir, subtree: old.Subtree}
	again := c.compared[state]
	c.compared[state] = true
	return !again
}

// skips reports whether a directory can have no gone files that the caller wants.
func (c *comparison) skips(at comparedDir) bool { return c.onlyCounted && !at.counted && !at.absent }

// managedNames are directories in which programs create and delete many files.
var managedNames = []string{"node_modules", "site-packages", "AppData", "Library", "snap", "Replaced"}

func isManaged(name string) bool {
	return strings.HasPrefix(name, ".") || slices.Contains(managedNames, name)
}

// isWorkingTree reports whether Git manages a directory that has these entries now. The source itself and home folders
// never count as managed, because some people keep their settings in Git.
func (c *comparison) isWorkingTree(dir string, entries []tree.Entry) bool {
	whole := path.Join(c.fresh.Path, dir)
	parent := path.Base(path.Dir(whole))
	isHome := parent == "home" || parent == "Users" || whole == "/root"
	return dir != "/" && !isHome && findEntry(entries, gitDir) != nil
}

const gitDir = ".git"

// isLog reports whether e is the log of an SQLite database among entries. A log comes and goes with its database,
// and would damage another version of it.
func isLog(e *tree.Entry, entries []tree.Entry) bool {
	name, hasLogName := osfs.DatabaseOf(e.Name)
	if !hasLogName || e.Type != tree.File {
		return false
	}

	// Each page size of SQLite is a multiple of 512 bytes.
	database := findEntry(entries, name)
	return database != nil && database.Type == tree.File && database.Size%512 == 0
}

// findEntry returns the entry with a name, or nil. entries are sorted by name.
func findEntry(entries []tree.Entry, name string) *tree.Entry {
	byName := func(e tree.Entry, name string) int { return strings.Compare(e.Name, name) }
	i, found := slices.BinarySearchFunc(entries, name, byName)
	if !found {
		return nil
	}
	return &entries[i]
}

// entry compares the two entries of a name in a directory. One of them may be nil. It records fresh in c.arrivals if it
// is new or changed, descends into a directory, and records old in c.gone if fresh does not have its content.
func (c *comparison) entry(ctx context.Context, in comparedDir, old, fresh *tree.Entry) error {
	switch {
	case fresh != nil && fresh.Flags&tree.Missing != 0:
		// The file is there, but cannot be read. The backup reports this itself.
		return nil
	case old == nil || old.Flags&tree.Missing != 0:
		// The old backup has no content that could be gone.
		if fresh != nil {
			c.noteArrival(in, old, fresh)
		}
		return nil
	case old.Type == tree.Dir && (old.Count > 0 || fresh != nil):
		// The entries of a directory go one by one. Only a deleted empty directory is itself gone, below.
		if fresh != nil && fresh.Type != tree.Dir {
			c.noteArrival(in, old, fresh)
		}
		in.path = tree.Join(in.path, old.Name)
		return c.dir(ctx, in, old, fresh)
	case fresh != nil && c.same(old, fresh):
		return nil
	}

	// old was replaced or deleted.
	if fresh != nil {
		c.noteArrival(in, old, fresh)
	}
	name := tree.Join(in.path, old.Name)
	kind := kindOf(old, fresh, in.absent || c.isStale(name, old, fresh))
	counted := old.Type == tree.File && (kind == Absent || (in.counted && old.Size > 0))
	c.gone = append(c.gone, Gone{
		Path:     name,
		Kind:     kind,
		Counted:  counted,
		Mtime:    old.Mtime,
		content:  contentOf(old, c.old.Key),
		ctime:    old.Ctime.Sec,
		noise:    hasNoise(old),
		gotNoise: fresh != nil && hasNoise(fresh) && !hasNoise(old),
		missing:  fresh == nil,
		vanished: in.vanished,
	})
	return nil
}

// isStale reports whether fresh is an earlier version of the file old, and c.tooOld says that old must count as absent.
func (c *comparison) isStale(name string, old, fresh *tree.Entry) bool {
	isEarlierVersion := hasContent(old) && hasContent(fresh) && !hasNoise(fresh) && Older(fresh.Mtime, old.Mtime)
	return isEarlierVersion && c.tooOld != nil && c.tooOld(name, fresh.Mtime)
}

// noteArrival records that the entry fresh is new or changed. old had its name before, or is nil.
func (c *comparison) noteArrival(in comparedDir, old, fresh *tree.Entry) {
	c.arrivals = append(c.arrivals, arrival{path: tree.Join(in.path, fresh.Name), entry: *fresh, newName: old == nil})
}

// same reports whether fresh has the content of old, which is no directory. With different keys, the ids of the chunks
// cannot be compared, so the size and the time decide.
func (c *comparison) same(old, fresh *tree.Entry) bool {
	if old.Type != fresh.Type || old.Size != fresh.Size || hasNoise(old) != hasNoise(fresh) {
		return false
	}
	if c.old.Key == c.fresh.Key {
		return slices.Equal(old.Content, fresh.Content)
	}
	return old.Size == 0 || old.Mtime == fresh.Mtime
}

// Older reports whether the time a is clearly before b. FAT rounds times to two seconds.
func Older(a, b tree.Time) bool { return a.Sec < b.Sec-2 }

// kindOf says how the entry old has gone. fresh is the entry that has its name now, or nil. absent means that the user
// cannot have removed old. Then a missing or older file makes old absent, unless that file repairs noise.
func kindOf(old, fresh *tree.Entry, absent bool) Kind {
	// After ransomware, the sound version of a file is the older one.
	repaired := hasNoise(old) && hasContent(fresh) && !hasNoise(fresh)

	switch {
	case absent && !repaired && (fresh == nil || Older(fresh.Mtime, old.Mtime)):
		return Absent
	case fresh == nil:
		return Deleted
	case !hasContent(old) || fresh.Type != tree.File:
		return Edited
	case fresh.Size == 0:
		return Deleted
	case hasNoise(fresh) && !hasNoise(old):
		return Garbled
	}
	return Edited
}

// eachArrival calls visit for each file with content that has arrived, also in new directories.
func (c *comparison) eachArrival(ctx context.Context, visit func(name string, e *tree.Entry)) error {
	for i := range c.arrivals {
		if err := c.fresh.eachFile(ctx, c.arrivals[i].path, &c.arrivals[i].entry, visit); err != nil {
			return err
		}
	}
	return nil
}

// findRenamed marks deleted files as garbled if noise has appeared next to them under a new name.
func (c *comparison) findRenamed(ctx context.Context) error {
	noise := c.newNoise()
	if len(noise) == 0 {
		return nil
	}

	// A possible victim is a deleted file with sound content, in a directory with new noise.
	moved := newSearch(c.fresh.Key)
	victims := make(map[string][]*Gone) // by directory
	for i := range c.gone {
		g := &c.gone[i]
		dir := path.Dir(g.Path)
		if g.Kind == Deleted && g.missing && !g.noise && g.content.Size > 0 && len(noise[dir]) > 0 {
			victims[dir] = append(victims[dir], g)
			moved.want(g.content)
		}
	}
	if len(victims) == 0 {
		return nil
	}
	if err := c.eachArrival(ctx, moved.see); err != nil {
		return err
	}

	// A file whose content has arrived under another path has only moved.
	for dir, files := range victims {
		files = slices.DeleteFunc(files, func(g *Gone) bool { return moved.has(g.content) })
		pairUp(files, noise[dir])
	}
	return nil
}

// newNoise returns the paths of the files with noise that have a new name and a new content, by their directory. A
// second attack overwrites the files of the first one, so a name also counts as new if it extends the name of a missing
// file.
func (c *comparison) newNoise() map[string][]string {
	missing := make(map[string]bool)
	for _, g := range c.gone {
		missing[g.Path] = g.missing
	}

	var candidates []*arrival
	for i := range c.arrivals {
		a := &c.arrivals[i]
		if hasNoise(&a.entry) && (a.newName || missing[strings.TrimSuffix(a.path, path.Ext(a.path))]) {
			candidates = append(candidates, a)
		}
	}
	if len(candidates) == 0 {
		return nil
	}

	// Noise that the old backup had under another name has only moved, and is not new.
	departed := make(map[content]bool)
	for _, g := range c.gone {
		for _, fingerprint := range g.content.fingerprints(c.fresh.Key) {
			departed[fingerprint] = departed[fingerprint] || g.noise
		}
	}

	noise := make(map[string][]string)
	for _, a := range candidates {
		fingerprints := contentOf(&a.entry, c.fresh.Key).fingerprints(c.old.Key)
		if !slices.ContainsFunc(fingerprints, func(fingerprint content) bool { return departed[fingerprint] }) {
			dir := path.Dir(a.path)
			noise[dir] = append(noise[dir], a.path)
		}
	}
	return noise
}

// pairUp marks deleted files as garbled, and gives each the path of the noise that has probably replaced it, until the
// noise runs out. Most ransomware appends to the name, so such pairs come first. Both lists are sorted by path.
func pairUp(files []*Gone, noise []string) {
	taken := make([]bool, len(noise))
	give := func(g *Gone, i int) {
		g.Kind = Garbled
		g.Renamed = noise[i]
		taken[i] = true
	}

	for _, g := range files {
		i, _ := slices.BinarySearch(noise, g.Path+".")
		if i < len(noise) && !taken[i] && strings.HasPrefix(noise[i], g.Path+".") {
			give(g, i)
		}
	}

	// The other files get the remaining noise, in the order of the paths.
	next := 0
	for _, g := range files {
		for next < len(noise) && taken[next] {
			next++
		}
		if g.Kind != Garbled && next < len(noise) {
			give(g, next)
		}
	}
}
