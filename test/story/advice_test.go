//go:build linux

package story

// The stories about advice test the promise that someone who always takes coffer's first suggestion loses no file. They
// have their own verbs, and these oracles:
//
//   - Once the user has followed all advice, the last saved version of each harmed file is in its place, in a folder of
//     later work or in Replaced. That is owed only for harm that coffer has noticed.
//   - Until then, the version stays on a target. If coffer has missed the harm, only the retention policy may delete it.
//   - Advice never removes an intact file from the machine, never overfills its disk, and never goes in circles.

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"io/fs"
	"maps"
	mathrand "math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"coffer/backup/change"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/catalog"
)

// adviceVerbs are like verbs, but cannot be mixed with them. The service runs only while the user follows advice, so that
// days are cheap.
var adviceVerbs = map[string]func(w *world, n int){
	"mouse": func(w *world, _ int) { w.advice.usesWebUI = true },
	"work":  (*world).work,
	"save":  func(w *world, _ int) { w.save() },
	"pass":  (*world).passDays,
	"obey":  func(w *world, _ int) { w.takeAdvice() },

	"second": (*world).addSecondTarget,
	"drawer": (*world).toggleOffline,
	"brim":   (*world).fillTarget,
	"cramp":  (*world).fillHome,
	"detach": func(w *world, _ int) { w.toggleSDCard() },
	"crash":  func(w *world, _ int) { w.loseSDCard() },

	"attack": (*world).attackAtOnce,
	"creep":  (*world).attackSlowly,
	"seal":   (*world).raiseFalseAlarm,
	"erase":  func(w *world, n int) { w.loseFolder(n, os.Remove) },
	"blank":  func(w *world, n int) { w.loseFolder(n, func(file string) error { return os.Truncate(file, 0) }) },
}

// generateAdviceStory returns the story about advice of a seed. It has one or two episodes, each with up to two kinds of harm
// and some adverse circumstances in random order.
func generateAdviceStory(seed uint64) story {
	random := mathrand.New(mathrand.NewPCG(seed, 78))
	var s story
	add := func(verbs ...string) {
		s = append(s, step{verb: verbs[random.IntN(len(verbs))], n: random.IntN(10)})
	}

	if seed%2 == 0 {
		s = append(s, step{verb: "mouse"})
	}
	if random.IntN(3) == 0 {
		add("second")
	}
	for episode := range 1 + random.IntN(4)/3 {
		if episode > 0 {
			s = append(s, step{verb: "obey"})
		}

		start := len(s)
		add("attack", "attack", "creep", "creep", "creep", "erase", "blank", "seal")
		if random.IntN(2) == 0 {
			add("attack", "creep", "erase", "blank", "seal", "seal", "crash")
		}
		for range random.IntN(4) {
			add("drawer", "drawer", "brim", "brim", "cramp", "cramp", "detach")
		}
		for range random.IntN(6) {
			add("work", "work", "save", "pass")
		}
		steps := s[start:]
		random.Shuffle(len(steps), func(i, j int) { steps[i], steps[j] = steps[j], steps[i] })
	}
	return s
}

// adviceState is the state of a story about advice.
type adviceState struct {
	usesWebUI    bool
	sdCardLostAt time.Time       // since when
	screen       strings.Builder // both output streams of the last command

	versions  map[versionID]*versionContent
	snapshots map[string]*observedSnapshot // all that were ever seen, by disk and ID
	damaged   []*damagedFile

	// The numbers of harmed files that have come back, and of those whose harm coffer has missed.
	recovered, missed int
}

// versionID is the modification time of a file in nanoseconds. It identifies a version, because each write has its own time
// and a restore preserves it.
type versionID int64

type versionContent struct {
	data          string
	parent        versionID // the version that it has overwritten, or 0
	damaged       bool      // by an attack or an accident
	userEncrypted bool      // the user has encrypted it
}

// observedSnapshot is a snapshot as the test itself has read it from a disk.
type observedSnapshot struct {
	disk, source string
	at           time.Time
	incomplete   bool
	files        map[string]versionID
	gone         bool // it was deleted, or its disk is no longer a target
}

// damagedFile is a file that was harmed, with the last version that was saved before.
type damagedFile struct {
	path      string
	version   versionID
	damagedAt time.Time
	inPlace   bool // the file was encrypted under its own name, so it is not missing
	noticed   bool // coffer has warned of the harm
}

// adviceOutcomes counts the stories about advice by how they were checked.
type adviceOutcomes struct{ stories, withWebUI, recovered, partlyMissed, missed int }

func (o *adviceOutcomes) add(f *adviceState) {
	if f == nil {
		return
	}
	o.stories++
	o.recovered += f.recovered
	if f.usesWebUI {
		o.withWebUI++
	}
	if f.missed > 0 && f.recovered > 0 {
		o.partlyMissed++
	} else if f.missed > 0 {
		o.missed++
	}
}

func (o adviceOutcomes) String() string {
	return fmt.Sprintf("%d stories about advice, %d of them in the web UI, have brought back %d files. coffer has missed all "+
		"of the harm in %d and some of it in %d, and such harm was judged only on what coffer deleted.",
		o.stories, o.withWebUI, o.recovered, o.missed, o.partlyMissed)
}

// workFolders contain the files of [world.work].
var workFolders = []string{"docs/letters", "pics/raw", sdCard + "/raw"}

// workSize is large enough that the files outweigh the safety margins which coffer keeps on a disk.
const workSize = 40 << 10

func (w *world) setUpAdvice() {
	w.advice = &adviceState{versions: make(map[versionID]*versionContent), snapshots: make(map[string]*observedSnapshot)}
	for _, path := range slices.Sorted(maps.Keys(w.observe().files)) {
		w.recordVersion(path, versionContent{data: w.observe().files[path]})
	}
	for i, files := range []int{24, 12, 12} {
		w.addFiles(workFolders[i], files)
	}
	w.save()
}

func (w *world) endAdvice() {
	fmt.Fprintln(w.transcript, "\n== the end")
	w.takeAdvice()
	w.advice.missed += len(w.advice.damaged)
}

func (w *world) versionOf(path string) versionID {
	info, err := os.Lstat(filepath.Join(w.pc.home, path))
	w.must(err)
	return versionID(info.ModTime().UnixNano())
}

func (w *world) recordVersion(path string, v versionContent) {
	w.advice.versions[w.versionOf(path)] = &v
}

func (w *world) writeVersion(path string, v versionContent) {
	if _, err := os.Lstat(filepath.Join(w.pc.home, path)); err == nil {
		v.parent = w.versionOf(path)
	}
	w.write(path, v.data)
	w.recordVersion(path, v)
}

func randomBytes(n int) []byte {
	data := make([]byte, n)
	rand.Read(data)
	return data
}

func (w *world) writeText(path string) {
	w.writeVersion(path, versionContent{data: hex.EncodeToString(randomBytes(workSize / 2))})
}

func (w *world) addFiles(folder string, count int) {
	for range count {
		w.writeText(fmt.Sprintf("%s/%d.txt", folder, w.sequence))
	}
}

// ciphertext returns what ransomware makes of data.
func ciphertext(data string) string { return noise() + string(randomBytes(len(data))) }

// intactFiles returns the files in the folders that the user can open, except those in Replaced. The newest come first.
func (w *world) intactFiles(folders ...string) (paths []string) {
	ids := make(map[string]versionID)
	for path := range w.observe().files {
		ids[path] = w.versionOf(path)
		v := w.advice.versions[ids[path]]
		if v == nil {
			w.failf("a restored file has a wrong modification time", "%s", path)
		}
		inside := slices.ContainsFunc(folders, func(folder string) bool { return isIn(path, folder) })
		if inside && !v.damaged && !strings.Contains(path, "/Replaced/") {
			paths = append(paths, path)
		}
	}
	slices.SortFunc(paths, func(a, b string) int { return cmp.Or(cmp.Compare(ids[b], ids[a]), strings.Compare(a, b)) })
	return paths
}

// work edits the newest and the oldest file of a folder, and adds some.
func (w *world) work(n int) {
	folder := pick(n, workFolders...)
	if !w.readable(folder) {
		return
	}
	if paths := w.intactFiles(folder); len(paths) > 0 {
		w.writeText(paths[0])
		w.writeText(paths[len(paths)-1])
	}
	w.addFiles(folder, 1+n/2)
	w.growHomeToFit()
}

// save does what the service would do. The user does not look at the result.
func (w *world) save() {
	w.sleep(2 * time.Second)
	w.coffer("backup")
	w.checkDeletedSnapshots()
	w.sleep(2 * time.Second)
}

// passDays lets days pass with a little work, a backup and the retention policy, on up to two of them.
func (w *world) passDays(n int) {
	days := pick(n, 1, 1, 2, 3, 3, 5, 6, 9, 20, 45)
	workDays := min(days, 2)
	w.save()
	for i := range workDays {
		w.sleep(time.Duration(days) * 24 * time.Hour / time.Duration(workDays))
		w.work(i % 2)
		w.save()
		w.coffer("forget")
		w.checkDeletedSnapshots()
	}
}

func (w *world) addSecondTarget(n int) {
	d := w.drives[1]
	if d.used {
		return
	}
	w.plug(d, true)
	w.coffer("target", "add", w.path("media", d.name), fmt.Sprint("--history=", n%2 == 1))
	w.readTargets()
	w.save()
}

func (w *world) targets() []*drive {
	return slices.DeleteFunc(slices.Clone(w.drives), func(d *drive) bool { return !d.target })
}

// toggleOffline unplugs a target, or plugs it in. From the digit 6 on, it does so with all of them.
func (w *world) toggleOffline(n int) {
	for _, d := range w.targets() {
		if n >= 6 || d == pick(n, w.targets()...) {
			w.plug(d, !d.plugged)
		}
	}
}

// fillTarget leaves room for only a few more files on a target.
func (w *world) fillTarget(n int) {
	d := pick(n, w.targets()...)
	if !d.plugged {
		return
	}
	used, err := w.sim.packBytes(d.name)
	w.must(err)
	w.sim.capacity.Store(d.name, used+pick[int64](n/2, 1, 2, 4, 8, 16)*workSize)
	d.full = true
}

// fillHome leaves less room on the machine than its files take.
func (w *world) fillHome(n int) {
	w.sim.homeSize.Store(w.sim.homeBytes() + pick[int64](n, 2, 8, 14, 20)*workSize)
}

// growHomeToFit grows the machine's disk if the story has written more than it holds.
func (w *world) growHomeToFit() {
	if size := w.sim.homeSize.Load(); size > 0 {
		w.sim.homeSize.Store(max(size, w.sim.homeBytes()))
	}
}

const diskBlock = 4 << 10

func inBlocks(size int64) int64 { return (size + diskBlock - 1) / diskBlock * diskBlock }

// homeBytes returns the space that the user's files take on the machine's own disk.
func (s *simulation) homeBytes() (sum int64) {
	for _, folder := range []string{docs, pics} {
		// A file may disappear while a restore is running.
		_ = fs.WalkDir(os.DirFS(os.Getenv("HOME")), folder, func(path string, entry fs.DirEntry, err error) error {
			if err != nil || entry.IsDir() || isIn(path, sdCard) && !s.sdCardGone.Load() {
				return nil
			}
			if info, err := entry.Info(); err == nil {
				sum += inBlocks(info.Size())
			}
			return nil
		})
	}
	return sum
}

// Space only reports the limit of the machine's disk. Writes do not fail, so [world.userAction] checks it afterwards.
func (s *simulation) Space(path string) (free, size int64) {
	home, size := os.Getenv("HOME"), s.homeSize.Load()
	inFolders := isIn(path, filepath.Join(home, docs)) || isIn(path, filepath.Join(home, pics))
	if size == 0 || !inFolders || isIn(path, filepath.Join(home, sdCard)) && !s.sdCardGone.Load() {
		return 0, 0
	}
	return max(size-s.homeBytes(), 0), size
}

func (w *world) toggleSDCard() {
	if !w.sim.sdCardGone.Load() {
		w.swapReadable(sdCard)
	}
}

// loseSDCard destroys the disk that is mounted at sdCard.
func (w *world) loseSDCard() {
	// In the web UI, the advice for a dead disk is not a primary button, because it applies only under that condition.
	if w.pc.unreadable[sdCard] || w.sim.sdCardGone.Load() || w.advice.usesWebUI {
		return
	}
	w.recordDamage(w.intactFiles(sdCard))
	w.swapReadable(sdCard)
	w.sim.sdCardGone.Store(true)
	w.advice.sdCardLostAt = time.Now()
}

// victims returns the intact files of docs, of pics or of both.
func (w *world) victims(n int) []string {
	return w.intactFiles(pick(n, []string{docs}, []string{pics}, []string{docs, pics})...)
}

// encrypt replaces files by ciphertext: in place, under a longer name or under a new name.
func (w *world) encrypt(paths []string, style int) {
	damaged := w.recordDamage(paths)
	files := w.observe().files
	for _, path := range paths {
		name, _ := pick(style, attacks...)(path, w.sequence)
		if name != path {
			w.write(path, "")
		} else if i := slices.IndexFunc(damaged, func(d *damagedFile) bool { return d.path == path }); i >= 0 {
			damaged[i].inPlace = true
		}
		w.writeVersion(name, versionContent{data: ciphertext(files[path]), damaged: true})
	}
	w.growHomeToFit()
}

func (w *world) attackAtOnce(n int) { w.encrypt(w.victims(n), n/3) }

// attackSlowly encrypts a few new and old files at a time, while the user keeps working. With an odd digit, a day passes
// between two rounds.
func (w *world) attackSlowly(n int) {
	for round := range 4 {
		w.work(pick(n, 3, 4+round%2, 3+round%3))
		w.save()
		if paths := w.victims(n); len(paths) > 8 {
			w.encrypt(slices.Concat(paths[1:4], paths[len(paths)/2:][:3]), n/3)
		}
		w.save()
		if n%2 == 1 {
			w.sleep(24 * time.Hour)
			w.coffer("forget")
			w.checkDeletedSnapshots()
		}
	}
}

// raiseFalseAlarm lets the user encrypt some of their own files.
func (w *world) raiseFalseAlarm(n int) {
	paths := w.intactFiles(pick(n, workFolders...))
	files := w.observe().files
	for _, path := range paths[max(len(paths)-11, 0):] {
		w.writeVersion(path, versionContent{data: ciphertext(files[path]), userEncrypted: true})
	}
	w.growHomeToFit()
	w.save()
}

// loseFolder deletes or empties the files of a folder by accident.
func (w *world) loseFolder(n int, damage func(file string) error) {
	paths := w.intactFiles(pick(n, workFolders[:1], workFolders[:1], []string{workFolders[1], workFolders[2], w.album})...)
	w.recordDamage(paths)
	for _, path := range paths {
		file := filepath.Join(w.pc.home, path)
		w.must(damage(file))
		if _, err := os.Lstat(file); err == nil {
			w.sequence++
			w.setModTime(file, time.Now().Add(time.Duration(w.sequence)))
			w.recordVersion(path, versionContent{damaged: true})
		}
		w.touched(path)
	}
}

// recordDamage records and returns the saved versions of files that are about to be destroyed.
func (w *world) recordDamage(paths []string) (added []*damagedFile) {
	f := w.advice
	for _, path := range paths {
		if v := f.lastSaved(path, w.versionOf(path)); v != 0 {
			added = append(added, &damagedFile{path: path, version: v, damagedAt: time.Now()})
		}
	}
	f.damaged = append(f.damaged, added...)
	return added
}

// lastSaved returns v or else its closest ancestor that a target has at path, or 0. A later version that a rewind has
// displaced is not an ancestor, so it is owed only under its new path.
func (a *adviceState) lastSaved(path string, v versionID) versionID {
	for ; v != 0; v = a.versions[v].parent {
		for _, s := range a.snapshots {
			if !s.gone && s.files[path] == v {
				return v
			}
		}
	}
	return 0
}

// readTargetContents updates the list of snapshots from the connected targets. It has its own state and cache, so that
// coffer learns nothing from it.
func (w *world) readTargetContents() {
	ctx := context.Background()
	settings := w.settings()
	ring, err := keyring.Load(settings.StateDir)
	w.must(err)
	settings.StateDir, settings.CacheDir = w.newFolder("inspector"), w.path("inspector cache")
	m, err := machine.New(w.pc.settingsFile(), settings, ring, machine.Options{})
	w.must(err)

	all := w.advice.snapshots
	for _, s := range all {
		d := w.drive(s.disk)
		s.gone = s.gone || d.plugged || !d.target
	}
	for _, t := range m.Targets() {
		if !w.drive(t.Disk).plugged {
			continue
		}
		listing, err := catalog.ListTarget(ctx, t, time.Time{})
		w.must(err)
		w.must(listing.Err)

		for _, s := range listing.Snapshots {
			key := t.Disk + s.ID
			if all[key] == nil {
				files := make(map[string]versionID)
				var walk snapshot.FileWalk
				w.must(walk.Walk(ctx, listing.Repo(s).Browser, s, strings.TrimPrefix(s.Source, "~/"), func(path string, e *tree.Entry) {
					files[path] = versionID(time.Unix(e.Mtime.Sec, int64(e.Mtime.Nsec)).UnixNano())
				}))
				all[key] = &observedSnapshot{disk: t.Disk, source: s.Source, at: s.Time, incomplete: s.Incomplete, files: files}
			}
			all[key].gone = false
		}
	}
}

// checkDeletedSnapshots checks the deletion of snapshots since its last call, and notes the harm that an alert covers.
func (w *world) checkDeletedSnapshots() {
	f := w.advice
	w.readTargetContents()
	f.damaged = slices.DeleteFunc(f.damaged, func(d *damagedFile) bool {
		if f.holds(d.version) || w.isRecovered(d) {
			return false
		}
		if d.noticed {
			w.failf("the last copy of a file is deleted after a warning", "%s", d.path)
		}
		for _, s := range f.snapshots {
			if s.files[d.path] == d.version && w.policyKeeps(s) {
				w.failf("the last copy of a file is deleted before it expires", "%s, saved %s on %s", d.path, s.at, s.disk)
			}
		}
		f.missed++
		return true
	})

	// The history of a former target may live on elsewhere, where its last snapshot is not the last.
	maps.DeleteFunc(f.snapshots, func(_ string, s *observedSnapshot) bool { return !w.drive(s.disk).target })

	// An alert claims that its snapshot precedes the attack. Whatever happened earlier, coffer has missed.
	for _, alert := range w.open(w.pc).Alerts() {
		f.markNoticed(alert.Source, alert.Before.Time, time.Now(), true)
	}
}

func (w *world) hasAlert(source string) bool {
	return slices.ContainsFunc(w.open(w.pc).Alerts(), func(a change.Alert) bool { return a.Source == source })
}

// markNoticed records that coffer has warned of the harm in a folder during a period. Only a ransomware alert covers files
// that were encrypted in place.
func (a *adviceState) markNoticed(folder string, from, to time.Time, isAlert bool) {
	for _, d := range a.damaged {
		if isIn("~/"+d.path, folder) && d.damagedAt.After(from) && !d.damagedAt.After(to) && (isAlert || !d.inPlace) {
			d.noticed = true
		}
	}
}

// holds reports whether a target has a version.
func (a *adviceState) holds(v versionID) bool {
	for _, s := range a.snapshots {
		if !s.gone && slices.Contains(slices.Collect(maps.Values(s.files)), v) {
			return true
		}
	}
	return false
}

// policyKeeps reports whether the retention policy keeps s. It promises nothing for an incomplete snapshot that has a
// successor.
func (w *world) policyKeeps(s *observedSnapshot) bool {
	var later []time.Time
	for _, other := range w.advice.snapshots {
		if other.disk == s.disk && other.source == s.source && other.at.After(s.at) {
			later = append(later, other.at)
		}
	}
	return policyRetains(w.pc.keep, s.at, later) && (!s.incomplete || len(later) == 0)
}

// filesOnDisks returns the user's files, including those on the unmounted disk.
func (w *world) filesOnDisks() fileSet {
	files := maps.Clone(w.observe().files)
	if w.pc.unreadable[sdCard] && !w.sim.sdCardGone.Load() {
		for path, data := range w.readFiles(filepath.Join(w.pc.home, "unmounted card"), ".") {
			files[sdCard+"/"+path] = data
		}
	}
	return files
}

// isRecovered reports whether the version of d is in its place, in a folder of later work or in Replaced.
func (w *world) isRecovered(d *damagedFile) bool {
	return hasContent(w.filesOnDisks(), d.path, w.advice.versions[d.version].data)
}

func hasContent(files fileSet, place, want string) bool {
	for path, data := range files {
		if data == want && (path == place || strings.Contains(path, "/Later work ") || strings.Contains(path, "/Replaced/")) {
			return true
		}
	}
	return false
}

// takeAdvice lets the user follow coffer's suggestions until there are no more, and checks the result.
func (w *world) takeAdvice() {
	f := w.advice
	intact := make(map[string]versionID)
	for _, path := range w.intactFiles(docs, pics) {
		intact[path] = w.versionOf(path)
	}

	lackedSpace := w.sim.homeSize.Load() > 0

	// This is a known limitation: a rewind that lacks space cannot tell the user's own ciphertext from an attacker's.
	madeRoom := func(v versionID) bool { return lackedSpace && f.versions[v].userEncrypted && f.holds(v) }

	w.startService()
	last, endless := w.followStatus()
	w.stopService()
	w.checkDeletedSnapshots()

	files := w.filesOnDisks()
	for _, path := range slices.Sorted(maps.Keys(intact)) {
		if !hasContent(files, path, f.versions[intact[path]].data) && !madeRoom(intact[path]) {
			w.failf("advice removes an intact file", "%s", path)
		}
	}
	f.damaged = slices.DeleteFunc(f.damaged, func(d *damagedFile) bool {
		back := hasContent(files, d.path, f.versions[d.version].data)
		if back {
			f.recovered++
		} else if d.noticed && !madeRoom(d.version) {
			w.failf("advice does not bring back a file that a target has", "%s; the status is:\n%s", d.path, last)
		}
		return back
	})
	if endless {
		w.failf("advice goes in circles", "%s", last)
	}
}
