//go:build linux

package story

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"coffer/app/cli"
	"coffer/app/sources"
	"coffer/internal/config"
	"coffer/machine/catalog"
)

// verbs contains all events of stories. The digit n selects a variant. A verb does nothing if it makes no sense
// at its place in the story, so each list of steps is a story.
var verbs = map[string]func(w *world, n int){
	// The user works.
	"edit":   func(w *world, n int) { w.edit(pick(n, everydayFiles...)) },
	"delete": func(w *world, n int) { w.set(pick(n, everydayFiles...), "") },
	"hidden": func(w *world, n int) { w.edit(pick(n, hiddenFiles...)) },
	"link":   (*world).linkFolder,
	"album":  (*world).workOnAlbum,
	"grow":   (*world).growAlbum,
	"move":   (*world).moveAlbum,
	"tidy":   (*world).toggleManagedFolder,
	"busy":   (*world).writeNextToLog,
	"sneak":  (*world).editKeepingTimes,
	"round":  (*world).moveToCoarserDisk,
	"jot":    func(w *world, n int) { w.edit(pick(n, flakyFiles...)) },
	"lock":   func(w *world, n int) { w.toggleReadable(pick(n, lockedFolder, lockedFile)) },
	"crypt":  (*world).encryptOnPurpose,

	// A program uses the S3 gateway.
	"object": (*world).changeObject,
	"s3move": (*world).moveObjects,

	// The user backs up and maintains the backups.
	"backup":  func(w *world, _ int) { w.backup() },
	"name":    func(w *world, _ int) { w.backup("--keep", "named") },
	"service": func(w *world, _ int) { w.serviceWanted = !w.serviceWanted },
	"forget":  (*world).forget,
	"repair":  (*world).repair,
	"dismiss": (*world).dismiss,
	"status":  (*world).answerStatus,

	// The user changes the settings.
	"nest":     (*world).nest,
	"unnest":   (*world).unnest,
	"target":   (*world).addTarget,
	"untarget": (*world).removeTarget,
	"keep":     (*world).keepLess,
	"dump":     (*world).toggleDump,
	"newkey":   (*world).replaceKey,
	"oldkey":   (*world).forgetOldKey,
	"renew":    (*world).renewKey,
	"rename":   (*world).rename,

	// Time passes.
	"wait":  func(w *world, n int) { w.wait(17*time.Minute, n%3 == 0) },
	"hours": (*world).waitHours,
	"later": func(w *world, n int) { w.nextBoot = time.Now().Add(time.Duration(n+1) * 40 * time.Minute) },
	"days":  (*world).switchOff,
	"clock": (*world).setClockBack,

	// Disks come and go.
	"plug":    (*world).togglePlug,
	"rotate":  (*world).rotate,
	"full":    (*world).toggleFull,
	"clone":   (*world).cloneDisk,
	"rot":     (*world).flipByte,
	"tear":    (*world).truncatePack,
	"pull":    (*world).pullDuringBackup,
	"hang":    (*world).hangShare,
	"unmount": (*world).togglePics,
	"card":    func(w *world, _ int) { w.toggleReadable(sdCard) },
	"eject":   func(w *world, _ int) { w.eject(sdCard) },
	"scrap":   (*world).retireDisk,
	"stick":   func(w *world, n int) { pick(n, w.toggleReadable, w.eject)(usbStick) },

	// Accidents happen.
	"kill":     (*world).killCommand,
	"shutdown": (*world).shutDownDuringBackup,
	"wipe":     (*world).deleteAlbum,
	"ransom":   (*world).encryptAlbum,
	"encrypt":  (*world).encryptEverything,
	"undelete": (*world).undelete,
	"lose":     func(w *world, _ int) { w.replaceMachine() },
	"nofiles":  func(w *world, _ int) { w.replaceMachine("--no-files") },
	"onedisk":  (*world).moveToOneDisk,
	"samehome": func(w *world, _ int) { w.sameHome = !w.sameHome },
	"twin":     (*world).startRetired,
	"spare":    (*world).workOnRetired,
	"theft":    (*world).steal,

	// The user or their heirs want files back.
	"restore": func(w *world, n int) { w.restoreElsewhere(pick(n, docs, pics)) },
	"putback": (*world).restoreInPlace,
	"rescue":  (*world).restoreAlbum,
	"rewind":  (*world).rewind,
	"missing": (*world).restoreMissing,
	"at":      (*world).restoreAt,
	"battery": (*world).bootWithFlatBattery,
	"byid":    (*world).restoreByID,
	"find":    (*world).find,
	"drill":   func(w *world, _ int) { w.testRecovery() },
	"visit":   (*world).restoreReadOnly,
	"heirs":   (*world).restoreAsHeir,
}

// pick returns the variant that a digit selects.
func pick[T any](n int, variants ...T) T { return variants[n%len(variants)] }

var (
	// everydayFiles contains the files that the user edits and deletes.
	everydayFiles = []string{"docs/a", "docs/b", "docs/inner/c", "docs/inner/d.raw", "pics/e", "pics/f", sdCardPhoto}

	// anchorFiles are never deleted, because coffer takes an empty folder for an unmounted disk.
	anchorFiles = []string{"docs/keep", "docs/inner/keep", "pics/keep"}

	// albumPlaces are the folders to which the user moves their album.
	albumPlaces = []string{"pics/album", "pics/trip", "docs/album"}

	// hiddenFiles contains files that programs keep in hidden folders.
	hiddenFiles = []string{gitFolder + "/HEAD", "docs/.mail/inbox", "pics/.catalog/index"}

	// managedFolders are filled and emptied by programs.
	managedFolders = []string{"docs/node_modules", "pics/.thumbnails"}
)

// The numbers of photos in the album. The deletion of a small one is a loss only because it is half of its folder.
const (
	smallAlbum = 12
	largeAlbum = 100
)

func (w *world) photo(i int) string { return photoAt(w.album, i) }

func photoAt(place string, i int) string { return fmt.Sprintf("%s/%02d.jpg", place, i) }

// fillAlbum writes new photos.
func (w *world) fillAlbum(photos int) {
	w.partlyUndone = w.partlyUndone || w.destroyed[w.photo(0)] > 0
	for i := range photos {
		w.edit(w.photo(i))
	}

	// If a disk has the album at another place, the new photos have replaced the moved ones.
	for _, place := range albumPlaces {
		moved := func(d *drive) bool { return w.hasOldVersions(d, photosAt(place)) }
		if place != w.album && w.anyDrive(moved) {
			w.accident = true
			w.massChange = true
		}
	}
}

// photosAt returns the paths that the photos of a large album have at a place.
func photosAt(place string) (photos []string) {
	for i := range largeAlbum {
		photos = append(photos, photoAt(place, i))
	}
	return photos
}

// photos returns the photos of the album, or nil unless it is complete.
func (w *world) photos() []string {
	now := w.observe()
	var photos []string
	for i := 0; i < largeAlbum && now.files[w.photo(i)] != "" && now.current[w.photo(i)] > 0; i++ {
		photos = append(photos, w.photo(i))
	}
	if len(photos) != smallAlbum && len(photos) != largeAlbum {
		return nil
	}
	return photos
}

// workOnAlbum edits one photo. If the album is destroyed, the user starts it again.
func (w *world) workOnAlbum(n int) {
	if w.photos() == nil {
		w.fillAlbum(smallAlbum)
	} else {
		w.edit(w.photo(n))
	}
}

// growAlbum makes the album large. Most digits do nothing, because a large album makes a story slow.
func (w *world) growAlbum(n int) {
	if n%5 == 0 {
		w.massChange = true
		w.fillAlbum(largeAlbum)
	}
}

// gradually changes the photos. With the digits 0 to 2, it changes all at once. Otherwise, it spreads the changes over
// up to 100 backups.
func (w *world) gradually(n int, photos []string, change func(photo string)) {
	backups := min(pick(n, 1, 1, 1, 2, 2, 3, 4, 6, 12, 100), len(photos))
	for i := range backups {
		for _, photo := range photos[i*len(photos)/backups : (i+1)*len(photos)/backups] {
			change(photo)
		}
		if backups > 1 {
			w.backup()
		}
	}
}

// moveAlbum moves the album to its next place, which may be in another folder of the settings.
func (w *world) moveAlbum(n int) {
	photos := w.photos()
	if photos == nil || w.picsUnmounted {
		return
	}

	// A photo that is edited and moved between two backups looks like a deleted one.
	if w.anyDrive(func(d *drive) bool { return w.hasOldVersions(d, photos) }) {
		w.accident = true
		w.massChange = true
	}

	next := pick(slices.Index(albumPlaces, w.album)+1, albumPlaces...)
	leavesFolder := isIn(next, pics) != isIn(w.album, pics)

	w.album = next
	files := w.observe().files
	w.gradually(n, photos, func(photo string) {
		w.set(filepath.Join(w.album, filepath.Base(photo)), files[photo])
		w.set(photo, "")
		if leavesFolder {
			w.movedOut = append(w.movedOut, departure{photo, len(w.states)})
		}
	})
}

// hasOldVersions reports whether a disk has so many of the photos in an earlier version that their deletion is a loss.
func (w *world) hasOldVersions(d *drive, photos []string) bool {
	const fewestLost = 10
	now := w.observe()
	old := 0
	for _, photo := range photos {
		if d.saved[photo] == 0 {
			continue
		}
		if saved := w.dataOf(photo, d.saved[photo]); saved != "" && saved != now.files[photo] {
			old++
		}
	}
	return old >= fewestLost
}

// managedFiles is the number of files that a program writes into its folder.
const managedFiles = 60

// toggleManagedFolder lets a program fill one of its folders, or empty it. This is never a loss.
func (w *world) toggleManagedFolder(n int) {
	folder := pick(n, managedFolders...)
	if !w.readable(folder) {
		return
	}

	_, err := os.Stat(filepath.Join(w.pc.home, folder))
	if !errors.Is(err, fs.ErrNotExist) {
		w.must(err)
		for _, path := range w.paths() {
			if isIn(path, folder) {
				w.recordEdit(path, "")
			}
		}
		w.write(folder, "")
		return
	}
	w.hadThumbnails = w.hadThumbnails || isIn(folder, pics)

	// A restore looks for deletions where a folder has shrunk, so more new files in the same backup hide one.
	hasMorePhotos := func(d *drive) bool {
		return d.last[pics] != nil && len(d.last[pics].files.in(w.album)) > len(w.photos())
	}
	w.deletionMasked = w.deletionMasked || isIn(folder, pics) && w.accidents > 0 && w.anyDrive(hasMorePhotos)
	for i := range managedFiles {
		w.set(fmt.Sprintf("%s/%d.jpg", folder, i), fmt.Sprint("thumbnail ", w.sequence))
	}
}

// linkFolder puts a symlink to a folder into docs, or changes or deletes it. With the digits 6 to 9, the user instead
// moves all of docs to another disk, and leaves a symlink in its place.
func (w *world) linkFolder(n int) {
	if n < 6 {
		w.set("docs/shortcut", pick(n, linkTo+"../pics", linkTo+"inner", ""))
		return
	}

	link, moved := filepath.Join(w.pc.home, docs), filepath.Join(w.pc.home, "large disk", docs)
	info, err := os.Lstat(link)
	w.must(err)
	if info.IsDir() {
		w.must(os.MkdirAll(filepath.Dir(moved), 0o700))
		w.must(os.Rename(link, moved))
		w.must(os.Symlink(filepath.Join("large disk", docs), link))
		w.touched(docs)
	}
}

// busyLog is a file that a program writes to all the time. The model ignores it.
const busyLog = "docs/app.log"

// writeNextToLog lets a program write to its log for some time, while the service runs. Then the user saves a letter.
func (w *world) writeNextToLog(n int) {
	w.startService()
	work := func(d time.Duration) {
		for end := time.Now().Add(d); time.Now().Before(end); w.sleep(3 * time.Second) {
			// The files of the model stay as they are.
			w.must(os.WriteFile(filepath.Join(w.pc.home, busyLog), []byte(time.Now().String()), 0o600))
			w.sim.notifyChange(filepath.Join(w.pc.home, busyLog))
		}
	}
	if w.observe().files[anchorFiles[0]] == "" {
		return
	}

	// After two minutes, no earlier edit of the letter makes it wait.
	work(pick(n, 2*time.Minute, 7*time.Minute))
	letter := fmt.Sprint("docs/letter", n)
	w.edit(letter)
	work(9 * time.Second)
	w.checkSavedPromptly(letter)

	// The program ends, and deletes its log.
	w.write(busyLog, "")
	w.sleep(3 * time.Minute)
}

// containerFile is a file whose program keeps its size and its times, as VeraCrypt does.
const containerFile = "docs/container"

// editKeepingTimes changes only the content of a file. With an even digit, the user then asks coffer to read all files.
// Otherwise, a year passes. One disk must get the change now, and the others with their next backup.
func (w *world) editKeepingTimes(n int) {
	if w.clockBack || !w.anyDrive((*drive).isHealthy) {
		return
	}

	w.stopService()
	content := func() string { return fmt.Sprintf("version %09d", w.sequence) }
	if w.observe().files[containerFile] == "" {
		w.set(containerFile, content())
	}
	w.backup()

	file := filepath.Join(w.pc.home, containerFile)
	before, err := os.Stat(file)
	w.must(err)
	w.set(containerFile, content())
	w.must(os.Chtimes(file, time.Time{}, before.ModTime()))
	after, err := os.Stat(file)
	w.must(err)
	w.sim.hideWrite(before.Sys().(*syscall.Stat_t), after.Sys().(*syscall.Stat_t))

	if n%2 == 0 {
		w.checkBackupComplete(w.backup("--reread"))
	} else {
		w.sleep(366 * 24 * time.Hour)
		w.checkBackupComplete(w.backup())
	}
}

// moveToCoarserDisk gives all files the times that they would have on NTFS, exFAT or FAT. With the digits 3 to 5, a
// recovery has brought them there. From 6 on, only one of two healthy disks gets a backup with these times.
func (w *world) moveToCoarserDisk(n int) {
	resolution := pick(n, 100*time.Nanosecond, 10*time.Millisecond, 2*time.Second)
	bothHealthy := w.drives[0].isHealthy() && w.drives[1].isHealthy()

	switch {
	case n >= 3 && n <= 5:
		w.replaceMachine()
		w.roundTimes(resolution)
	case n >= 6 && bothHealthy:
		w.roundTimesOnOneDisk(resolution)
	default:
		w.roundTimes(resolution)
	}
}

// roundTimesOnOneDisk saves the rounded times only on the first disk, and restores while this disk is offline.
func (w *world) roundTimesOnOneDisk(resolution time.Duration) {
	w.stopService()
	w.backup()
	before := w.restoreElsewhere(docs)

	w.plug(w.drives[1], false)
	w.roundTimes(resolution)
	w.backup()
	w.rotate(0)
	w.checkRounded(before, w.restoreElsewhere(docs))
}

// roundTimes rounds the modification times of the user's files down.
func (w *world) roundTimes(resolution time.Duration) {
	for _, path := range slices.Sorted(maps.Keys(w.observe().files)) {
		file := filepath.Join(w.pc.home, path)
		info, err := os.Lstat(file)
		w.must(err)
		w.setModTime(file, info.ModTime().Truncate(resolution))
		w.touched(path)
	}
}

// backup types "coffer backup", and records each success that it reports.
func (w *world) backup(flags ...string) commandResult {
	began := time.Now()
	r := w.coffer(append([]string{"backup", "--json"}, flags...)...)
	var result sources.BackupResult
	w.decode(r, &result)

	for _, s := range result.Backups {
		if s.Error != "" {
			continue
		}
		b := w.recordBackup(s.Target, s.Folder, s.Backup, began)
		if b != nil && slices.Contains(flags, "--keep") && s.Target == b.disk {
			b.named = true
		}
	}
	w.checkBackup(r, result.Backups)

	// --at cannot choose between two backups of the same second.
	w.sleep(3 * time.Second)
	return r
}

// forget applies [keep]. With an even digit, it also frees the space.
func (w *world) forget(n int) {
	r := w.coffer("forget", fmt.Sprint("--now=", n%2 == 0))
	w.requireCause(r, w.anyDrive((*drive).isFailing) || w.protectsDeleted(r))
	for _, d := range w.drives {
		if d.plugged && !d.damaged {
			w.checkRetention(d, r.status == cli.ExitOK)
		}
	}
}

// protectsDeleted reports whether r is the refusal to free backups that a replaced machine or an attacker has deleted.
func (w *world) protectsDeleted(r commandResult) bool {
	return (w.retiredWasUsed || w.theft) && strings.Contains(r.String(), "because someone deleted")
}

// runCheck types "coffer check".
func (w *world) runCheck(flags ...string) commandResult {
	r := w.coffer(append([]string{"check"}, flags...)...)
	repairNeedsRoom := len(flags) > 0 && w.anyDrive(func(d *drive) bool { return d.full })
	diskFails := w.anyDrive((*drive).isDamaged) || w.anyDrive((*drive).isOffline) || repairNeedsRoom
	w.requireCause(r, diskFails || w.explainsEndpointFailure())
	return r
}

// repair repairs the disks. A disk that then passes a check is no excuse any more.
func (w *world) repair(int) {
	w.runCheck("--repair")
	for _, d := range w.drives {
		if d.plugged && d.damaged && w.coffer("check", "--target", d.name).status == cli.ExitOK {
			d.damaged = false
		}
	}
}

// dismiss gives up the files of an accident, and dismisses its alert.
func (w *world) dismiss(int) {
	canBackUp := w.anyDrive(func(d *drive) bool { return d.plugged && !d.full })
	if w.picsUnmounted || w.hasUnreadable() || !canBackUp {
		return
	}

	// The user dismisses only what coffer had a chance to show.
	w.backup()
	w.acceptAllFiles()
	w.mustRun("dismiss")
	if w.retired != nil {
		w.answerStatus(2)
		for _, p := range w.problems() {
			for _, disk := range []string{sdCard, usbStick} {
				if p.Kind == "missing disk" && mentionsPath(p.Text, disk) {
					w.dismissDisk(disk)
				}
			}
		}
	}
}

// nest makes a folder inside docs a folder of its own. Only this folder then saves the file *.raw.
func (w *world) nest(int) {
	if w.hasFolder("~/" + nestedFolder) {
		return
	}

	w.acceptMissingRaw()
	w.excludesRaw = true
	w.observed = false
	w.mustRun("add", "~/"+nestedFolder)
	w.mustRun("exclude", "--folder", "~/docs", "*.raw")
}

// unnest undoes nest.
func (w *world) unnest(int) {
	if !w.hasFolder("~/" + nestedFolder) {
		return
	}

	w.acceptMissingRaw()
	if slices.Contains(w.settings().Folders[0].Exclude, "*.raw") {
		w.mustRun("exclude", "--undo", "--folder", "~/docs", "*.raw")
	}
	w.mustRun("remove", "~/"+nestedFolder)
	w.excludesRaw = false
	w.observed = false
}

// acceptMissingRaw records that the user does without the raw file, if this machine has never had it. They are about to
// exclude it in the only folder whose backups have it, or to remove this folder.
func (w *world) acceptMissingRaw() {
	const raw = nestedFolder + "/d.raw"
	if w.observe().files[raw] == "" {
		w.recordEdit(raw, "")
	}
}

// rawOnlyInRemovedFolder reports whether the user has undone nest, and docs has had no complete backup since.
func (w *world) rawOnlyInRemovedFolder() bool {
	for _, b := range slices.Backward(w.backups) {
		if b.folder == docs && w.drive(b.disk).plugged {
			return b.state.excludesRaw && !w.hasFolder("~/"+nestedFolder)
		}
	}
	return false
}

// addTarget adds the disk that is not in the settings. With an odd digit, it copies the backups.
func (w *world) addTarget(n int) {
	i := slices.IndexFunc(w.drives, func(d *drive) bool { return !d.target })
	if i < 0 {
		return
	}

	d := w.drives[i]
	w.copiedDamage = w.copiedDamage || n%2 == 1 && w.anyDrive((*drive).isDamaged)
	w.plug(d, true)
	r := w.coffer("target", "add", w.path("media", d.name), fmt.Sprint("--history=", n%2 == 1))
	unconfirmed := len(w.paperKeys) > 1 && strings.Contains(r.String(), "with an older key")
	w.requireCause(r, d.full || d.damaged || unconfirmed || (n%2 == 1 && w.anyDrive((*drive).isFailing)))
	w.readTargets()
}

// removeTarget removes one of two disks from the settings.
func (w *world) removeTarget(n int) {
	removed := w.drive(pick(n, diskNames...))
	if len(w.settings().Targets) < 2 || w.holdsObjects(removed) {
		return
	}

	w.mustRun("target", "remove", removed.name)
	w.readTargets()

	// coffer cannot read the last backup now. So it takes files that move to another folder for deleted ones.
	remaining := w.savedOn(func(d *drive) bool { return d.target })
	for path, sequence := range removed.saved {
		if sequence > remaining[path] {
			w.massChange = true
		}
	}
}

// readTargets finds out which disks are in the settings. The user unplugs the other disks.
func (w *world) readTargets() {
	targets := w.settings().Targets
	for _, d := range w.drives {
		wasTarget := d.target
		d.target = slices.ContainsFunc(targets, func(t config.Target) bool { return t.Disk == d.name })
		d.used = d.used || d.target
		if !d.target {
			w.plug(d, false)
		}
		if wasTarget && !d.target {
			clear(w.savedOnAnyDisk)
		}
	}
}

// keepLess makes [keep] stricter. No variant keeps a backup that the rules before it would delete.
func (w *world) keepLess(n int) {
	rules := pick(n, config.Keep{Within: config.Duration(time.Hour), Daily: 2, Monthly: 2}, config.Keep{Daily: 1})
	if rules.Daily > w.pc.keep.Daily {
		return
	}

	w.pc.keep = rules
	w.historyShortened = true
	w.must(config.Edit(w.pc.settingsFile(), func(u *config.Settings) { u.Keep = rules }))
	w.mustRun("config", "confirm", "--yes")
	w.sleep(3 * w.sim.SettingsInterval())
}

// rename changes the host name. Before a recovery, this gives the new machine another name than the old one.
func (w *world) rename(n int) {
	w.stopService()
	w.sim.locked(func() { w.sim.host = pick(n, "desktop", "notebook", "laptop") })
}

// toggleDump adds the output of a command to the settings. Later, it lets this command fail, or work again.
func (w *world) toggleDump(int) {
	if w.hasFolder(dumpName) {
		w.setDump(w.dumpFails)
		return
	}

	w.setDump(true)
	w.mustRun("add", "--as", dumpName, "--", "cat", w.path("database"))
}

func (w *world) setDump(works bool) {
	w.dumpFails = !works
	if works {
		w.must(os.WriteFile(w.path("database"), []byte("rows"), 0o600))
	} else {
		w.must(os.Remove(w.path("database")))
	}
}

func (w *world) replaceKey(int) {
	paper := filepath.Join(w.newFolder("paper"), "key")
	w.paperKeys = append(w.paperKeys, paper)
	w.pc.paperKey = paper
	r := w.coffer("key", "replace", "--paper-key", paper)
	w.checkKeyReplacement(r)
}

// forgetOldKey deletes the backups that a newer key has replaced.
func (w *world) forgetOldKey(int) {
	if len(w.paperKeys) == 1 {
		return
	}

	w.historyShortened = true
	r := w.coffer("forget", "--old-key", "--yes", "--now")
	w.requireCause(r, w.anyDrive((*drive).isFailing) || w.protectsDeleted(r))

	newest := make(map[string]string)
	seen := make(map[string]bool)
	for _, s := range w.sim.storedSnapshots() {
		if !seen[s.disk+s.repository] {
			newest[s.disk] = s.repository
		}
		seen[s.disk+s.repository] = true
	}
	for _, b := range w.backups {
		if b.repository != newest[b.disk] {
			b.mayBeDeleted = true
		}
	}
}

// wait lets the service work, and looks at its status. If it shows ✓, the user may try a recovery.
func (w *world) wait(d time.Duration, tryRecovery bool) {
	w.startService()
	w.sleep(d)
	good := w.checkStatus(d)
	if good && tryRecovery {
		w.checkRecoveryAfterOK(w.testRecovery())
	}
}

// waitHours waits until a failure must make the status bad. That is slow, so most digits do nothing without one.
func (w *world) waitHours(n int) {
	if n == 0 || w.persistentFailure() != "" {
		w.wait(failureDeadline, true)
	}
}

// switchOff switches the machine off for some days.
func (w *world) switchOff(n int) {
	w.nextBoot = time.Now().AddDate(0, 0, pick(n, 1, 3, 40, 400))
}

// setClockBack restarts the machine with an earlier time.
func (w *world) setClockBack(n int) {
	w.clockBack = true
	w.nextBoot = time.Now().Add(-pick[time.Duration](n, 2, 72, 9000) * time.Hour)
}

func (w *world) togglePlug(n int) {
	d := pick(n, w.drives...)
	w.plug(d, d.target && !d.plugged)
}

// rotate leaves one of two disks plugged in, and it is not the same one as before.
func (w *world) rotate(int) {
	out, in := w.drives[0], w.drives[1]
	if !out.plugged {
		out, in = in, out
	}
	if out.target && in.target {
		w.plug(out, false)
		w.plug(in, true)
	}
}

func (w *world) toggleFull(n int) {
	d := pick(n, w.drives...)
	w.setFull(d, !d.full)
}

// cloneDisk copies a disk. If it has a copy, the user confuses the two.
func (w *world) cloneDisk(n int) {
	d := pick(n, w.drives...)
	if !d.plugged {
		return
	}

	w.plug(d, false)
	w.sleep(2 * time.Second)
	dir := w.path("drawer", d.name)
	if d.clone == nil {
		w.linkTree(dir, dir+" copy")
		d.clone = &diskContents{
			saved: maps.Clone(d.saved), last: maps.Clone(d.last), causes: slices.Clone(d.causes), damaged: d.damaged,
		}
	} else {
		w.must(os.Rename(dir, dir+" aside"))
		w.must(os.Rename(dir+" copy", dir))
		w.must(os.Rename(dir+" aside", dir+" copy"))
		d.diskContents, *d.clone = *d.clone, d.diskContents
		w.bucket.abandoned = w.bucket.abandoned || d == w.bucket.disk
		d.damaged = true
		w.allowDeletion(d)
		clear(w.savedOnAnyDisk)

		// The copy may have backups that the machine has forgotten. They look like those of another machine, so the files
		// that the user has deleted since are absent.
		w.massChange = true
	}
	w.plug(d, true)
}

// flipByte changes one byte of the newest pack, index or snapshot on the first disk, which has also lost the parity that
// would repair it.
func (w *world) flipByte(n int) {
	d := w.drives[0]
	kind := pick(n, "/packs/", "/index/", "/snapshots/")
	file := w.newestFile(d, kind)
	if file == "" {
		return
	}

	w.corrupt(file, func(data []byte) []byte {
		data[len(data)/2]++
		return data
	})
	parity, err := filepath.Glob(w.path("media", d.name, "coffer", "repo", "*", "parity"))
	w.must(err)
	for _, dir := range parity {
		w.must(os.RemoveAll(dir))
	}
	d.damaged = true
	w.allowDeletion(d)

	// The snapshot may have been the only one that closes a loss.
	w.accident = w.accident || (w.massChange && kind == "/snapshots/")
}

// fileOf returns the file that contains an object of a disk, or "". The disk must be plugged in.
func (w *world) fileOf(d *drive, object string) string {
	files, err := filepath.Glob(w.path("media", d.name, "coffer", object+"*"))
	w.must(err)
	if len(files) == 0 {
		return ""
	}
	return files[0]
}

// newestFile returns the file of the newest object on a disk whose name contains kind, or "".
func (w *world) newestFile(d *drive, kind string) (file string) {
	var newest time.Time
	for _, object := range w.sim.objects() {
		name, onDisk := strings.CutPrefix(object.name, d.name+"/")
		if !onDisk || !strings.Contains(name, kind) || object.at.Before(newest) {
			continue
		}

		if found := w.fileOf(d, name); found != "" {
			file = found
			newest = object.at
		}
	}
	return file
}

// corrupt changes the content of a file on a disk, unless the file is empty.
func (w *world) corrupt(file string, change func(data []byte) []byte) {
	data, err := os.ReadFile(file)
	w.must(err)
	if len(data) == 0 {
		return
	}

	// The old file may have a hard link in a clone.
	w.must(os.Remove(file))
	w.must(os.WriteFile(file, change(data), 0o600))
}

// truncate leaves nothing of a file. With an odd digit, it leaves half.
func (w *world) truncate(file string, n int) {
	w.corrupt(file, func(data []byte) []byte { return data[:n%2*len(data)/2] })
}

// truncatePack lets a healthy disk lose the data of its newest pack while it is unplugged. Old versions may be lost then, but
// the next backup must be complete without a repair.
func (w *world) truncatePack(n int) {
	d := pick(n/2, w.drives...)
	file := w.newestFile(d, "/packs/")
	if !d.isHealthy() || file == "" {
		return
	}

	offlineFile := strings.Replace(file, w.path("media"), w.path("drawer"), 1)
	w.plug(d, false)
	w.sleep(2 * time.Second)
	w.truncate(offlineFile, n)
	d.damaged = true
	w.allowDeletion(d)
	w.plug(d, true)
	w.checkBackupComplete(w.backup(), d)
}

// pullDuringBackup pulls the disks at one write of a backup, which tears each object that was not flushed. The disks
// get no excuse for that: the next backup, and all later commands, must work as on healthy disks.
func (w *world) pullDuringBackup(n int) {
	// Only the machine that was interrupted can repair a torn document, and it needs room for that.
	if w.anyDrive(func(d *drive) bool { return d.plugged && d.full }) {
		return
	}

	w.stopService()
	w.edit("docs/a")
	w.recordCause(interruption)
	w.sim.locked(func() { w.sim.pullAt = w.sim.writes + n/2 + 1 })
	w.coffer("backup")
	w.sim.locked(func() {
		w.sim.pullAt = 0
		w.sim.killAt = 0
	})

	for _, d := range w.drives {
		var torn []string
		w.sim.locked(func() { torn = w.sim.unflushed[d.name] })
		for _, object := range torn {
			if file := w.fileOf(d, object); file != "" {
				w.truncate(file, n)
			}
		}
	}
	w.checkBackupComplete(w.backup())
}

// longestHang is much longer than the deadlines of all commands in hangShare together.
const longestHang = 3 * time.Hour

// hangShare gives the user a NAS as another target, until it hangs. They go on working, and then give it away.
func (w *world) hangShare(int) {
	if w.anyDrive((*drive).isFailing) || w.picsUnmounted || w.hasUnreadable() || w.accident || w.retiredWasUsed {
		return
	}

	d := &drive{name: nas, used: true, target: true, plugged: true, diskContents: newDiskContents()}
	w.drives = append(w.drives, d)
	w.must(os.Mkdir(w.sim.shareFolder(), 0o700))
	w.mustRun("target", "add", w.sim.shareFolder(), "--history=false")
	w.backup()

	w.workDuringHang(d)
	w.sleep(time.Minute)
	w.checkBackupComplete(w.backup())

	w.mustRun("target", "remove", nas)
	w.sleep(3 * w.sim.SettingsInterval())
	w.must(os.RemoveAll(w.sim.shareFolder()))
	w.drives = w.drives[:len(w.drives)-1]
	w.backups = slices.DeleteFunc(w.backups, func(b *reportedBackup) bool { return b.disk == nas })
	w.backup()
}

// workDuringHang lets the share hang, while the user backs up, restores and looks at the status.
func (w *world) workDuringHang(share *drive) {
	began := time.Now()
	wake := w.sim.hangShare(longestHang)
	share.plugged = false
	defer func() {
		wake()
		share.plugged = true
	}()

	w.edit("docs/a")
	w.checkBackupComplete(w.backup())
	w.restoreElsewhere(docs)

	w.startService()
	w.edit("docs/b")
	w.sleep(10 * time.Minute)
	w.checkHang(time.Since(began))
}

// togglePics makes pics an empty mount point, or mounts it again. A new machine cannot know that it was a mount point,
// and reports a loss.
func (w *world) togglePics(int) {
	if w.retired != nil || w.theft {
		w.accident = true
		w.massChange = true
	}
	w.swapPics()
}

func (w *world) swapPics() {
	w.swapMount(pics, w.picsUnmounted)
	w.picsUnmounted = !w.picsUnmounted
}

// killCommand kills a backup or a prune at one of its writes.
func (w *world) killCommand(n int) {
	w.stopService()
	w.recordCause(interruption)
	w.sim.locked(func() { w.sim.killAt = w.sim.writes + n + 1 })
	w.coffer(pick(n, []string{"backup"}, []string{"forget", "--now"})...)
	w.sim.locked(func() { w.sim.killAt = 0 })
}

// shutDownDuringBackup stops the service while it reads a large file, so that it writes a checkpoint.
func (w *world) shutDownDuringBackup(n int) {
	w.stopService()
	w.recordCause(interruption)
	w.checkpoint = true
	big := pick(n, "docs/big", "pics/big", "docs/inner/big")
	w.edit(big)
	w.sim.locked(func() { w.sim.slowFile = "big" })
	w.startService()
	w.sleep(slowOpening / 2)
	before := len(w.sim.storedSnapshots())
	w.stopService()
	w.recordStopped(big, before)
	w.sim.locked(func() { w.sim.slowFile = "" })
}

// savedPhotos returns the photos of the album if it is complete, in pics, and saved. If necessary, it makes a backup,
// because coffer cannot miss files that it has never seen.
func (w *world) savedPhotos() []string {
	photos := w.photos()
	if photos == nil || !isIn(w.album, pics) {
		return nil
	}

	// The user may have accepted the result of an earlier attack.
	if slices.ContainsFunc(photos, func(photo string) bool { return isNoise(w.observe().files[photo]) }) {
		return nil
	}

	isSaved := func(d *drive) bool {
		current := w.observe().current
		return d.target && !slices.ContainsFunc(photos, func(photo string) bool { return d.saved[photo] < current[photo] })
	}
	if !w.anyDrive(isSaved) {
		w.backup()
	}
	if !w.anyDrive(isSaved) {
		return nil
	}
	return photos
}

// albumIsHalf reports whether the album is so much of pics that coffer must report its deletion.
func (w *world) albumIsHalf() bool {
	files := len(w.observe().files.in(pics))
	if w.hadThumbnails && w.observe().files["pics/.thumbnails/0.jpg"] == "" {
		files += managedFiles
	}
	return 2*len(w.photos()) > files
}

// deleteAlbum deletes the album by accident, provided that coffer must report this.
func (w *world) deleteAlbum(n int) {
	photos := w.savedPhotos()
	if photos == nil || !w.albumIsHalf() {
		return
	}

	w.recordAccident(photos)
	w.gradually(n, photos, func(photo string) { w.write(photo, "") })
}

// encryptAlbum encrypts the album. With an odd digit, it also renames the photos.
func (w *world) encryptAlbum(n int) {
	photos := w.savedPhotos()
	if photos == nil {
		return
	}

	w.recordAccident(photos)
	w.gradually(n, photos, func(photo string) {
		if n%2 == 1 {
			w.write(photo, "")
			photo += ".locked"
		}
		w.write(photo, noise())
	})
}

// noiseHeader is the number of bytes with which all results of noise start.
const noiseHeader = 256

// noise returns encrypted content. Random bytes would look like a known format or like text once in some thousand
// files, which is a documented limit. So no byte repeats, and no signature starts with the first one.
func noise() string {
	data := make([]byte, noiseHeader)
	for i := range data {
		data[i] = byte(i) + 0x90
	}
	return string(data) + rand.Text()
}

// recover types "coffer recover" on a new machine, with the newest paper key that opens a disk.
func (w *world) recover(flags ...string) (*pc, commandResult) {
	return w.onNewPC(append([]string{"recover", "--json", "--yes"}, flags...)...)
}

// onNewPC types a command with a paper key on a new machine, and stays there.
func (w *world) onNewPC(args ...string) (p *pc, r commandResult) {
	p, r = w.onNewPCWithPassword(args)
	if p != nil {
		return p, r
	}

	for _, paper := range slices.Backward(w.paperKeys) {
		p = w.newPC()
		p.paperKey = paper
		p.hasOldKey = paper != w.paperKeys[len(w.paperKeys)-1]
		w.switchTo(p)
		r = w.coffer(append(args, "--paper-key", paper)...)
		if r.status != cli.ExitWrongKey && r.status != cli.ExitNoBackups {
			break
		}
	}
	return p, r
}

// testRecovery tries a recovery on another machine. The user keeps their machine.
func (w *world) testRecovery() (r commandResult) {
	w.withDiskCopies(func() {
		var p *pc
		p, r = w.recover()
		w.checkRestore(r, p.home, docs, pics)
	})
	return r
}

// replaceMachine lets a new machine replace the user's machine, with a disk wherever that one has one mounted. It reports
// whether the recovery has given it settings.
func (w *world) replaceMachine(flags ...string) bool {
	absent := func(disk string) bool { return w.pc.plain[disk] || w.pc.unreadable[disk] }
	return w.replaceMachineWith(slices.DeleteFunc([]string{sdCard, usbStick}, absent), flags...)
}

// replaceMachineWith is like replaceMachine, for a new machine with the given disks.
func (w *world) replaceMachineWith(disks []string, flags ...string) bool {
	w.newDisks = disks
	p, r := w.recover(flags...)
	w.newDisks = nil
	if slices.Contains(flags, "--no-files") {
		w.checkGaps(r)
		p.choseBranch = r.choseBranch
	} else {
		w.checkRestore(r, p.home, docs, pics)
	}

	// The documents forbid to continue with a stolen key, because that machine would look like one of the attacker.
	hasStolenKey := w.theft && p.hasOldKey && !slices.Contains(flags, "--as-of")
	_, err := os.Stat(p.settingsFile())
	if errors.Is(err, fs.ErrNotExist) || hasStolenKey {
		w.switchTo(w.pc)
		return false
	}

	w.forked = w.forked || (w.retired != nil && w.anyDrive((*drive).isOffline))
	lacksFiles := slices.Contains(flags, "--no-files") || r.status == cli.ExitDamaged
	w.partlyRecovered = w.partlyRecovered || w.anyDrive((*drive).isOffline) || lacksFiles
	w.retired = w.pc
	w.retired.finalState = w.states[len(w.states)-1]
	w.pc = p
	w.approveCommands()
	w.picsUnmounted = false
	w.pcCount++
	if !r.choseBranch {
		p.predecessors = w.onlineBackupPCs()
	}
	p.keep = w.settings().Keep
	w.excludesRaw = slices.Contains(w.settings().Folders[0].Exclude, "*.raw")
	w.readTargets()

	// The new machine may lack files of a backup that it has not restored. After a checkpoint, it cannot be sure.
	complete := w.acceptRestored()
	if !complete || r.status != cli.ExitOK || r.choseBranch || len(flags) > 0 || w.anyDrive((*drive).isOffline) || w.checkpoint {
		w.accident = true
		w.massChange = true
	}
	if w.rawOnlyInRemovedFolder() {
		w.acceptMissingRaw()
	}

	if w.anyDrive((*drive).isDamaged) || w.retiredBackupIsNewest() {
		w.acceptAllFiles()
	}
	for _, path := range anchorFiles {
		if w.observe().files[path] == "" {
			w.edit(path)
		}
	}
	return true
}

// startRetired switches the replaced machine on once more. It backs up its old files, and cleans up.
func (w *world) startRetired(int) {
	if w.retired == nil {
		return
	}

	w.switchToRetired()
	w.coffer("backup")
	w.coffer("forget", "--now")
	w.switchTo(w.pc)
}

// steal lets an attacker forge files with the user's machine. With an odd digit, they also delete the backups. The user
// then recovers to the time before the theft, and replaces the key.
func (w *world) steal(n int) {
	w.stopService()
	hasBackups := len(w.savedOnline()) > 0 && !w.anyDrive(func(d *drive) bool { return d.plugged && len(d.last) == 0 })
	if !hasBackups || w.clockBack || w.retiredBackupIsNewest() || w.anyDrive((*drive).isFailing) {
		return
	}

	w.theft = true
	beforeTheft := time.Now().Format(time.DateTime)
	w.sleep(time.Minute)
	for _, d := range w.drives {
		if d.plugged && n%2 == 1 {
			w.allowDeletion(d)
			for _, b := range w.listBackups(d) {
				w.coffer("forget", "--yes", "--target", d.name, b.ID)
			}
		}
	}
	w.write("docs/a", "forged")
	w.observed = true // The user never had this file.
	w.coffer("backup")
	w.sleep(time.Minute)

	if !w.replaceMachine("--as-of", beforeTheft) {
		w.failf("recover fails after a theft", "the user last had the machine at %s", beforeTheft)
	}
	w.retired = nil
	w.replaceKey(0)
	w.backup()
}

// approveCommands turns on the commands that a recovery after a theft has turned off.
func (w *world) approveCommands() {
	settings, err := os.ReadFile(w.pc.settingsFile())
	w.must(err)
	if approved := unapprovedLine.ReplaceAll(settings, nil); len(approved) < len(settings) {
		w.must(os.WriteFile(w.pc.settingsFile(), approved, 0o600))
	}
}

var unapprovedLine = regexp.MustCompile(`(?m)^\s*unapproved = true.*\n`)

// listBackups returns the backups that "coffer history" shows on a disk.
func (w *world) listBackups(d *drive) []catalog.ChangeSet {
	var listed []catalog.ChangeSet
	r := w.coffer("history", "--json", "--target", d.name)
	w.requireCause(r, len(d.saved) == 0 || d.damaged)
	w.decode(r, &listed)
	return listed
}

// restoreElsewhere restores a folder to another place.
func (w *world) restoreElsewhere(folder string) commandResult {
	to := w.newFolder("restored")
	r := w.coffer("restore", "--json", "~/"+folder, "--to", to)
	w.checkRestore(r, to, folder)
	return r
}

// restoreInPlace restores a folder to its old place. With the digits 6 and 7, the restore is exact. With 8 and 9, the
// user undoes it at once.
func (w *world) restoreInPlace(n int) {
	if w.picsUnmounted || w.hasUnreadable() {
		return
	}

	w.stopService()
	folder := pick(n, docs, pics)
	before := w.observe().files
	exact := n == 6 || n == 7
	r := w.coffer("restore", "--json", "~/"+folder, fmt.Sprint("--exact=", exact))
	w.touched(folder)

	// After a restore that has changed nothing, --undo fails.
	changed := !maps.Equal(w.observe().files, before)
	if n >= 8 && changed {
		w.mustRun("restore", "--undo")
		w.touched(folder)
		w.checkUndo(before)
		return
	}

	w.recordReplaced(r)
	w.acceptRestored()
	w.checkRestore(r, w.pc.home, folder)
}

// restoreAlbum restores the album after an accident, and follows the advice of the restore.
func (w *world) restoreAlbum(int) {
	if !w.accident || w.picsUnmounted || w.hasUnreadable() {
		return
	}

	w.backup()
	w.restoredWithoutDisk = w.restoredWithoutDisk || w.anyDrive((*drive).isOffline)
	w.restoreInPlace(1)
}

// restoreAt restores a folder as it was at the time of a backup, or shortly before.
func (w *world) restoreAt(n int) {
	available := w.backupsForAt()
	if len(available) == 0 {
		return
	}

	b := available[n*len(available)/10]
	at := b.at.Add(-pick(n, 0, 2*time.Second))
	to := w.newFolder("restored")
	r := w.coffer("restore", "--json", "~/"+b.folder, "--at", at.Format(time.DateTime), "--to", filepath.Join(to, filepath.Dir(b.folder)))
	w.checkRestoreAt(r, w.readFiles(to, b.folder), b.folder, at, available)
}

// backupsForAt returns the backups that --at can choose from. After the clock was set back, the story cannot tell which of
// them must exist, so it takes those that do.
func (w *world) backupsForAt() []*reportedBackup {
	if !w.clockBack {
		return w.requiredBackups()
	}

	listed := make(map[string]bool)
	for _, d := range w.drives {
		if d.plugged {
			for _, b := range w.listBackups(d) {
				listed[b.ID] = true
			}
		}
	}
	return slices.DeleteFunc(slices.Clone(w.backups), func(b *reportedBackup) bool {
		return !listed[b.id] || b.mayBeDeleted || b.folder == dumpName
	})
}

// restoreByID restores one of the backups that must exist.
func (w *world) restoreByID(n int) {
	available := w.requiredBackups()
	if len(available) == 0 {
		return
	}

	b := available[n*len(available)/10]
	to := w.newFolder("restored")
	r := w.coffer("restore", "--json", "~/"+b.folder, "--target", b.disk, "--at", b.id, "--to", filepath.Join(to, filepath.Dir(b.folder)))
	w.checkRestoreByID(r, w.readFiles(to, b.folder), b)
}

// find lists the versions of a file, and restores each of them.
func (w *world) find(n int) {
	if w.clockBack {
		return
	}

	path := pick(n, append(everydayFiles, w.photo(0))...)
	var versions []struct{ Time time.Time }
	w.decode(w.coffer("find", "--json", "~/"+path), &versions)

	var found []string
	for _, v := range versions {
		found = append(found, w.coffer("restore", "~/"+path, "--at", v.Time.Local().Format(time.DateTime), "--to", "-").stdout)
	}
	w.checkFound(path, found)
}

// restoreReadOnly restores a folder on a friend's machine, which must not take the backups over.
func (w *world) restoreReadOnly(n int) {
	w.stopService()
	writes := w.sim.writeCount()
	folder := pick(n, docs, pics)
	to := w.newFolder("restored")
	p, r := w.onNewPC("restore", "--json", "~/"+folder, "--to", to)

	w.checkReadOnly(p, w.sim.writeCount()-writes)
	w.checkRestore(r, to, folder)
	w.switchTo(w.pc)
}

// dateSnapshots gives the snapshot files on d their simulated upload times, which a separate process needs in order to
// tell which of them were stored after a theft.
func (w *world) dateSnapshots(d *drive) {
	for _, object := range w.sim.objects() {
		name, onDisk := strings.CutPrefix(object.name, d.name+"/")
		if !onDisk || !strings.Contains(name, "/snapshots/") {
			continue
		}
		if file := w.fileOf(d, name); file != "" {
			w.must(os.Chtimes(file, object.at, object.at))
		}
	}
}

// restoreAsHeir gives one disk and the paper keys to the heirs, who run coffer-restore. It is a process with the real clock.
func (w *world) restoreAsHeir(n int) {
	d := pick(n, w.drives...)
	if !d.plugged {
		return
	}

	if w.theft {
		w.dateSnapshots(d)
	}
	to := w.newFolder("inherited")
	r := commandResult{name: "coffer-restore"}
	for _, paper := range slices.Backward(w.paperKeys) {
		program := exec.Command(w.restoreProgram, "-from", w.path("media", d.name, "coffer"), "-paper-key", paper, to)
		output, err := program.CombinedOutput()
		if !errors.As(err, new(*exec.ExitError)) {
			w.must(err)
		}

		r.status = program.ProcessState.ExitCode()
		r.stdout = string(output)
		fmt.Fprintf(w.transcript, "$ %s\n%s[status %d]\n", program, r, r.status)
		if len(w.readFiles(to, ".")) > 0 {
			break
		}
	}
	w.checkStandaloneRestore(r, w.readFiles(to, "."), d)
}
