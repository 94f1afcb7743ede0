//go:build linux

package story

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"coffer/app/cli"
	"coffer/app/op"
	"coffer/backup/report"
	"coffer/daemon/service"
	"coffer/internal/config"
)

// Paths in a story start at the home folder. The user backs up docs and pics.
const (
	docs         = "docs"
	nestedFolder = "docs/inner" // becomes a folder of its own by the verb nest
	pics         = "pics"

	// A backup may be unable to read these "flaky paths" inside the folders.
	sdCard       = "pics/card"   // a mount point
	usbStick     = "pics/stick"  // another one
	lockedFolder = "docs/taxes"  // a folder whose permissions change
	lockedFile   = "docs/ledger" // a file that a program locks

	sdCardPhoto    = sdCard + "/g"
	dumpName       = "/dumps/shop.sql"
	metricsAddress = "127.0.0.1:9100"
)

var diskNames = []string{"d0", "d1"}

// world is the life of one user. Only the goroutine of the story uses it.
type world struct {
	model
	advice         *adviceState // nil, except in the stories about advice
	sim            *simulation
	root           string // contains all files of the story
	restoreProgram string
	transcript     io.Writer
	commands       int
	folders        int // the number of calls of newFolder
	violation      *violation
	sabotage       func(*commandResult) // falsifies the result of each command, to test the oracles; may be nil

	pc        *pc   // the machine that the user works with
	retired   *pc   // the machine that pc has replaced, or nil
	active    *pc   // the machine that runs the next command
	pcs       []*pc // also those of test recoveries and read-only sessions
	pcCount   int   // the number that the user has worked with
	drives    []*drive
	paperKeys []string // files with the paper keys, oldest first
	album     string   // the folder of the photos that accidents hit

	picsUnmounted bool     // it is an empty mount point
	newDisks      []string // the empty disks that are mounted on the next new machine
	sameHome      bool     // new machines have the same home path as the one that they replace
	dumpFails     bool
	serviceWanted bool      // the service runs between the steps
	stopService   func()    // does nothing if the service does not run
	serviceRuns   bool      // it may also run for a single step
	nextBoot      time.Time // zero: the machine keeps running
	afterBoot     func()    // the rest of the step that has shut the machine down, or nil
}

// pc is one of the user's machines.
type pc struct {
	home       string      // where its files are now
	activeHome string      // where they are while it is in use; another machine may have the same one
	keep       config.Keep // the strictest rules that it has had

	hasOldKey bool // the user has entered a paper key that was replaced

	// predecessors holds the machines that it has replaced. It is empty if its recovery has found two that were in use
	// side by side, of which it continues only one.
	predecessors map[*pc]bool

	finalState *machineState // its files when it was replaced

	inheritedDisks []string // see [world.recordInheritedDisks]

	choseBranch bool // its recovery without files has chosen one of two machines that had diverged

	replaced map[string][]string // every version that a restore has set aside or left in its backup, by absolute path

	plain      map[string]bool // the disks that are ordinary folders here
	unreadable map[string]bool // the flaky paths that are unmounted or locked
	wasRead    map[string]bool // the flaky paths that one of its backups has read

	// The user has confirmed or used these pages of the recovery sheet on this machine.
	paperKey string // the file with the last key
	card     string // the last card
}

func (p *pc) settingsFile() string { return filepath.Join(p.home, ".config/coffer/coffer.toml") }

// drive is one of the user's backup disks.
type drive struct {
	name    string
	used    bool // it is a target, or was one
	target  bool // it is in the settings
	plugged bool
	full    bool
	diskContents
	clone *diskContents // of its offline copy, or nil
}

// diskContents is what the story knows about the backups on a disk.
type diskContents struct {
	saved   savedVersions
	last    map[string]*machineState // when coffer last called each folder saved
	causes  []openCause
	damaged bool // a sector is bad, or an older copy has replaced the disk
}

func newDiskContents() diskContents {
	return diskContents{saved: savedVersions{}, last: make(map[string]*machineState)}
}

func newWorld(root string, transcript io.Writer) *world {
	w := &world{
		model:       newModel(),
		sim:         newSimulation(filepath.Join(root, "media")),
		root:        root,
		transcript:  transcript,
		album:       "pics/album",
		stopService: func() {},
		nextBoot:    time.Date(2040, time.March, 5, 9, 0, 0, 0, time.Local),
	}
	for _, name := range diskNames {
		w.drives = append(w.drives, &drive{name: name, diskContents: newDiskContents()})
	}
	return w
}

// failf ends the story. kind must not contain what differs between two stories with the same bug.
func (w *world) failf(kind, format string, args ...any) {
	panic(&violation{kind: kind, detail: fmt.Sprintf(format, args...)})
}

// must ends the story if an action of the test itself has failed.
func (w *world) must(err error) {
	if err != nil {
		w.failf("the test cannot go on", "%v", err)
	}
}

// catchViolation calls do, and keeps the first violation of the story. A panic of a command is a violation, too.
func (w *world) catchViolation(do func()) {
	defer func() {
		cause := recover()
		if cause == nil || w.violation != nil {
			return
		}

		found, isComplaint := cause.(*violation)
		if !isComplaint {
			found = &violation{kind: fmt.Sprint("panic: ", cause), detail: string(debug.Stack())}
		}
		w.violation = found
	}()
	do()
}

// runBoot starts the machine in the current bubble, and runs actions until one of them shuts it down. It returns the
// remaining actions.
func (w *world) runBoot(actions []func()) []func() {
	time.Sleep(time.Until(w.nextBoot))
	w.nextBoot = time.Time{}
	w.sim.locked(func() { w.sim.booted = time.Now() })
	w.observed = w.observed && !w.clockBack

	w.catchViolation(func() {
		for len(actions) > 0 && w.nextBoot.IsZero() {
			if w.serviceWanted {
				w.startService()
			} else {
				w.stopService()
			}
			w.sleep(10 * time.Second)

			actions[0]()
			actions = actions[1:]
			if w.afterBoot != nil {
				actions = slices.Insert(actions, 0, w.afterBoot)
				w.afterBoot = nil
			}
		}
	})
	w.catchViolation(w.stopService)

	// A bubble must not end before its timers.
	time.Sleep(2 * time.Minute)
	return actions
}

// sleep lets time pass, and records the backups that the service has made.
func (w *world) sleep(d time.Duration) {
	w.observe()
	time.Sleep(d)
	synctest.Wait()

	for _, entry := range w.sim.log.TakeAll() {
		fields := entry.ContextMap()
		fmt.Fprintf(w.transcript, "  service: %s %s %v\n", entry.Time.Format(time.TimeOnly), entry.Message, fields)
		if entry.Message != "backup saved" {
			continue
		}

		// A backup that lets a busy file wait may have files of several states.
		if fields["waiting"].(int64) > 0 {
			w.busyFileWaited = true
			continue
		}
		began := entry.Time.Add(-fields["took"].(time.Duration))
		w.recordBackup(fields["target"].(string), fields["folder"].(string), fields["snapshot"].(string), began)
	}
}

// startService starts the service, unless it runs.
func (w *world) startService() {
	if w.serviceRuns {
		return
	}

	w.observe()
	w.sim.locked(func() { clear(w.sim.pings) })
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	file := w.pc.settingsFile()
	go func() { ended <- service.Run(ctx, file, newStoryPage) }()

	w.serviceRuns = true
	w.stopService = func() {
		w.serviceRuns = false
		w.stopService = func() {}
		cancel()
		err := <-ended
		if err != nil {
			w.failf("the service fails", "%v", err)
		}
		w.sleep(0)
	}
	w.sleep(0)
}

// commandResult is the result of a command.
type commandResult struct {
	name   string // such as "restore"
	status int
	stdout string
	stderr string

	choseBranch bool // the user had to choose between machines that have diverged, so the other one's files are not owed
}

// String returns the output, with JSON on one line.
func (r commandResult) String() string {
	var line bytes.Buffer
	if json.Compact(&line, []byte(r.stdout)) != nil {
		return r.stdout + r.stderr
	}
	return line.String() + "\n" + r.stderr
}

// coffer types a command.
func (w *world) coffer(args ...string) commandResult {
	w.observe()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	w.sim.locked(func() { w.sim.kill = cancel })

	nothing, err := os.Open(os.DevNull)
	w.must(err)
	defer nothing.Close()

	var stdout, stderr bytes.Buffer
	var s *op.Session
	o := cli.Options{Stdin: nothing, Stdout: &stdout, Stderr: &stderr}
	if f := w.advice; f != nil {
		f.screen.Reset()
		o.Stdout, o.Stderr = io.MultiWriter(&stdout, &f.screen), io.MultiWriter(&stderr, &f.screen)
	}
	o.Prepare = func(prepared *op.Session) {
		s = prepared
		if w.advice != nil {
			s.Interactive = true
			s.Frontend = &terminalUser{Frontend: s.Frontend, w: w}
		}
	}
	status := cli.Run(ctx, args, o)
	w.commands++

	r := commandResult{name: args[0], status: status, stdout: stdout.String(), stderr: stderr.String()}
	if w.sabotage != nil {
		w.sabotage(&r)
	}
	fmt.Fprintf(w.transcript, "$ coffer %s\n%s[status %d]\n", strings.Join(args, " "), r, status)
	w.checkComment(r, s.ConfigFile)
	w.sleep(0)

	if first := machineOption.FindStringSubmatch(r.String()); first != nil && !slices.Contains(args, "--from") {
		r = w.coffer(append(slices.Clone(args), "--from", strings.Trim(first[1], "'"))...)
		r.choseBranch = w.retiredWasUsed || w.clockBack || w.forked
	}
	return r
}

// machineOption matches the first machine that a new one offers, if several have not been replaced.
var machineOption = regexp.MustCompile(`(?s)Add one of these:.*?--from ('[^']+'|[^ ,]+), last saved`)

// mustRun types a command that has no reason to fail.
func (w *world) mustRun(args ...string) commandResult {
	r := w.coffer(args...)
	if r.status != cli.ExitOK {
		w.failf(r.name+" fails without a cause", "%s", r)
	}
	return r
}

// decode reads the JSON result of a command, if there is one.
func (w *world) decode(r commandResult, result any) {
	if r.stdout == "" {
		return
	}

	err := json.Unmarshal([]byte(r.stdout), result)
	if err != nil {
		w.failf(r.name+" prints no JSON", "%v: %s", err, r)
	}
}

// gaps returns the gaps in the JSON result of a command.
func (w *world) gaps(r commandResult) []report.Gap {
	var result op.Outcome
	w.decode(r, &result)
	return result.Gaps
}

// settings reads the settings of the user's machine.
func (w *world) settings() *config.Settings {
	settings, err := config.Load(w.pc.settingsFile())
	w.must(err)
	return settings
}

// hasFolder reports whether the settings have a folder with the name.
func (w *world) hasFolder(name string) bool {
	return slices.ContainsFunc(w.settings().Folders, func(f config.Folder) bool { return f.Name == name })
}

// path returns the absolute path of a file that is not in a home folder.
func (w *world) path(elem ...string) string { return filepath.Join(w.root, filepath.Join(elem...)) }

// newFolder creates an empty folder.
func (w *world) newFolder(prefix string) string {
	w.folders++
	dir := w.path(fmt.Sprint(prefix, w.folders))
	w.must(os.MkdirAll(dir, 0o700))
	return dir
}

// newPC returns a machine with an empty home folder.
func (w *world) newPC() *pc {
	home := w.newFolder("home")
	p := &pc{
		home: home, activeHome: home,
		replaced: make(map[string][]string),
		plain:    make(map[string]bool), unreadable: make(map[string]bool), wasRead: make(map[string]bool),
	}
	if w.sameHome {
		p.activeHome = w.pc.activeHome
	}
	for _, disk := range []string{sdCard, usbStick} {
		p.plain[disk] = w.pc != nil && !slices.Contains(w.newDisks, disk)
		if slices.Contains(w.newDisks, disk) {
			w.must(os.MkdirAll(filepath.Join(home, disk), 0o700))
		}
	}
	w.pcs = append(w.pcs, p)
	return p
}

// switchTo makes the next commands run on p. The service must not run, because it shares the variables of the process.
func (w *world) switchTo(p *pc) {
	w.stopService()
	if p.home != p.activeHome {
		vacated := p.home + " vacated"
		w.must(os.Rename(p.home, vacated))
		for _, other := range w.pcs {
			if other.home == p.activeHome {
				w.must(os.Rename(other.home, p.home))
				other.home = p.home
			}
		}
		w.must(os.Rename(vacated, p.activeHome))
		p.home = p.activeHome
	}

	w.active = p
	w.simulateFlakyPaths()
	w.must(os.Setenv("HOME", p.home))
	w.must(os.Setenv("COFFER_CONFIG", p.settingsFile()))
}

// linkTo is the prefix with which a [fileSet] represents a symlink. The link's target follows.
const linkTo = "-> "

// write changes a file of the user's machine, and does not record that the user wants this. "" deletes the file.
func (w *world) write(path, data string) {
	file := filepath.Join(w.pc.home, path)
	target, isLink := strings.CutPrefix(data, linkTo)
	if data == "" || isLink {
		w.must(os.RemoveAll(file))
	}
	if data != "" {
		w.must(os.MkdirAll(filepath.Dir(file), 0o700))
		if isLink {
			w.must(os.Symlink(target, file))
		} else {
			w.must(os.WriteFile(file, []byte(data), 0o600))
		}

		// The kernel has the real time. Each write gets its own time, although the fake clock stands still.
		w.sequence++
		w.setModTime(file, time.Now().Add(time.Duration(w.sequence)))
	}
	w.touched(path)
}

// setModTime sets the modification time of a file, or of a symlink itself.
func (w *world) setModTime(file string, t time.Time) {
	times := []unix.Timespec{{Nsec: unix.UTIME_OMIT}, unix.NsecToTimespec(t.UnixNano())}
	w.must(unix.UtimesNanoAt(unix.AT_FDCWD, file, times, unix.AT_SYMLINK_NOFOLLOW))
}

// touched notes that a path of the user's machine has changed.
func (w *world) touched(path string) {
	w.observed = false
	w.changedAt = time.Now()
	w.sim.notifyChange(filepath.Join(w.pc.home, path))
}

// readable reports whether a backup of the user's machine can read path.
func (w *world) readable(path string) bool {
	return !(w.picsUnmounted && isIn(path, pics)) && !w.pc.unreadable[flakyPathOf(path)]
}

// swapMount makes dir an empty mount point, or mounts its disk again.
func (w *world) swapMount(dir string, unmounted bool) {
	mountPoint := filepath.Join(w.pc.home, dir)
	elsewhere := filepath.Join(w.pc.home, "unmounted "+filepath.Base(dir))
	if unmounted {
		w.must(os.RemoveAll(mountPoint))
		w.must(os.Rename(elsewhere, mountPoint))
	} else {
		w.must(os.MkdirAll(mountPoint, 0o700))
		w.must(os.Rename(mountPoint, elsewhere))
		w.must(os.Mkdir(mountPoint, 0o700))
	}
	w.touched(dir)
}

// readFiles returns the files in the given folders of dir. It follows a symlink only if it is one of the folders.
func (w *world) readFiles(dir string, folders ...string) fileSet {
	files := fileSet{}
	root := os.DirFS(dir)
	for _, folder := range folders {
		w.must(fs.WalkDir(root, folder, func(path string, entry fs.DirEntry, err error) error {
			switch {
			case path == folder && errors.Is(err, fs.ErrNotExist):
				return nil
			case err != nil:
				return err
			case entry.IsDir(), strings.HasSuffix(path, busyLog):
				return nil
			case entry.Type() == fs.ModeSymlink:
				target, err := fs.ReadLink(root, path)
				files[path] = linkTo + target
				return err
			}

			data, err := fs.ReadFile(root, path)
			files[path] = string(data)
			return err
		}))
	}
	return files
}

// drive returns the disk of a target. The name of the target may have a suffix, as in "d0 (new key)".
func (w *world) drive(target string) *drive {
	for _, d := range w.drives {
		if strings.HasPrefix(target, d.name) {
			return d
		}
	}
	w.failf("coffer names an unknown target", "%q", target)
	return nil
}

// anyDrive reports whether a disk that the user has ever used fulfils a condition.
func (w *world) anyDrive(is func(*drive) bool) bool {
	return slices.ContainsFunc(w.drives, func(d *drive) bool { return d.used && is(d) })
}

func (d *drive) isOffline() bool { return !d.plugged }

func (d *drive) isDamaged() bool { return d.damaged }

func (d *drive) isHealthy() bool { return d.target && !d.isFailing() }

func (d *drive) isFailing() bool { return d.target && (!d.plugged || d.full || d.damaged) }

// plug connects or disconnects a disk.
func (w *world) plug(d *drive, in bool) {
	if d.plugged == in {
		return
	}

	from, to := w.path("drawer", d.name), w.path("media", d.name)
	if !in {
		from, to = to, from
	}
	w.observe()
	w.must(os.Rename(from, to))
	d.plugged = in
	w.sim.locked(func() { w.sim.plugged[d.name] = in })
	w.sim.notifyChange(w.sim.media)
	w.sleep(0)
}

func (w *world) setFull(d *drive, full bool) {
	d.full = full
	w.sim.locked(func() { w.sim.full[d.name] = full })
}

// linkTree copies a folder with backups. Hard links are enough, because coffer never changes an object in place.
func (w *world) linkTree(from, to string) {
	w.must(fs.WalkDir(os.DirFS(from), ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() {
			return os.Mkdir(filepath.Join(to, path), 0o700)
		}
		return os.Link(filepath.Join(from, path), filepath.Join(to, path))
	}))
}

// withDiskCopies calls do, and then undoes all changes to the disks that are plugged in.
func (w *world) withDiskCopies(do func()) {
	w.stopService()
	original := w.path("original media")
	w.must(os.Rename(w.sim.media, original))
	w.linkTree(original, w.sim.media)
	storedAt := maps.Clone(w.sim.storedAt)
	snapshots := w.sim.storedSnapshots()

	do()

	w.must(os.RemoveAll(w.sim.media))
	w.must(os.Rename(original, w.sim.media))
	w.sim.locked(func() {
		w.sim.storedAt = storedAt
		w.sim.snapshots = snapshots
	})
	w.switchTo(w.pc)
}

// setUp creates the user's files, and sets coffer up with the first disk. There is no backup yet.
func (w *world) setUp() {
	for _, dir := range []string{"media", "drawer/d0", "drawer/d1"} {
		w.must(os.MkdirAll(w.path(dir), 0o700))
	}
	w.pc = w.newPC()
	w.pcCount = 1
	w.switchTo(w.pc)
	for _, path := range slices.Concat(anchorFiles, everydayFiles, hiddenFiles, flakyFiles[1:]) {
		w.edit(path)
	}
	w.fillAlbum(smallAlbum)

	first := w.drives[0]
	first.used = true
	first.target = true
	w.plug(first, true)
	w.paperKeys = []string{w.path("paper0")}
	w.pc.paperKey = w.paperKeys[0]
	w.mustRun("setup", "--yes", "--folder", "~/docs", "--folder", "~/pics", "--target", w.path("media", first.name), "--paper-key", w.paperKeys[0])

	text, err := os.ReadFile(w.pc.settingsFile())
	w.must(err)
	w.must(os.WriteFile(w.pc.settingsFile(), append([]byte(commentedSetting), text...), 0o600))
	w.must(config.Edit(w.pc.settingsFile(), func(u *config.Settings) {
		u.Metrics.Listen = metricsAddress
		for i, folder := range []string{docs, pics} {
			u.Folders[i].PingFile = w.path(folder + ".url")
			w.must(os.WriteFile(u.Folders[i].PingFile, []byte("https://"+folder+"/ping"), 0o600))
		}
	}))
	w.pc.keep = w.settings().Keep
}

// end removes all obstacles. Then a recovery, a backup and a check must work, because no story may end in a trap.
func (w *world) end() {
	fmt.Fprintln(w.transcript, "\n== the end")
	w.stopService()
	if w.picsUnmounted {
		w.swapPics()
	}
	for _, flaky := range flakyPaths {
		if w.pc.unreadable[flaky] {
			w.swapReadable(flaky)
		}
	}
	w.setDump(true)
	for _, d := range w.drives {
		w.setFull(d, false)
		w.plug(d, d.target)
	}

	w.testRecovery()
	w.backup()
	w.runCheck()
	w.testRecovery()
	w.answerStatus(0)
	w.endVault()
	w.loseEndpoint()
}
