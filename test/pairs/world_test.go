package pairs

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"coffer/machine/catalog"
	"coffer/test/clitest"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// trouble is a set of circumstances that only some operations need, and that would slow down or fail the others.
type trouble int

const (
	oldKey   trouble = 1 << iota // the key has been replaced
	lostPack                     // all backups need a pack that is gone
	handCopy                     // the folder "copy" has an outdated copy of the target
)

// photosSize is enough for a pack of their own.
const photosSize = 300 << 10

// world is a machine that backs up the folder "files" to the target "disk", and can return to its initial state. Each of its
// backups has its own text in the file "diary". One of them has expired, and one has been deleted.
type world struct {
	t *testing.T
	*testuser.Machine
	initial   string // a copy of the home folder
	variables map[string]string
	createdAt time.Time
	killed    bool // an operation has been killed since the last reset

	serial map[string]outcome // by the names of the operations
	chunks purgeableChunks
}

func newWorld(t *testing.T, needs trouble) *world {
	dir := testfiles.FastTempDir(t, "coffer-pairs")
	w := &world{t: t, Machine: testuser.New(t, "TZ=UTC", "GOGC=800"), initial: filepath.Join(dir, "initial"), serial: make(map[string]outcome)}
	w.Home = filepath.Join(dir, "home")
	w.variables = map[string]string{"HOME": w.Home}

	// The backups to import have another key.
	w.useHome("archive")
	w.write("archive/files/diary", "imported")
	w.mkdir("archive/disk", "disk", "cloud")
	w.must("setup --yes --folder archive/files --target archive/disk --paper-key archive/key")
	w.backUp(12)

	w.useHome("")
	w.write("files/diary", "old key")
	w.must("setup --yes --folder files --target disk --paper-key key")
	if needs&oldKey != 0 {
		w.backUp(8)
		w.must("key replace --paper-key second-key")
	}
	w.makeHistory(needs)

	// The service's prune only deletes what is older than a day.
	clitest.Backdate(t, w.Path("disk"))
	testfiles.Must(t, os.Remove(w.Path("files/taxes")))
	w.createdAt = time.Now()
	w.survey() // finds the purgeable chunks
	copyTree(t, w.Home, w.initial)
	return w
}

func (w *world) makeHistory(needs trouble) {
	if needs&lostPack != 0 {
		w.write("files/photos", string(clitest.NoiseOf(1, photosSize)))
		w.write("files/diary", "only photos")
		w.backUp(7)
	}

	w.write("files/video", string(clitest.NoiseOf(2, 20<<10)))
	w.write("files/taxes", string(clitest.NoiseOf(3, 20<<10)))
	for i, b := range []struct {
		diary     string
		monthsAgo int
		draftSize int
	}{{"expired", 5, 2000}, {"oldest", 5, 2000}, {"deleted", 4, 2000}, {"large", 3, 9000}, {"newest", 1, 2000}} {
		w.write("files/diary", b.diary)
		w.write("files/draft", string(clitest.NoiseOf(uint64(10+i), b.draftSize)))
		w.backUp(b.monthsAgo)
		w.variables[strings.ToUpper(b.diary)] = w.newestID()
		if needs&handCopy != 0 && b.diary == "large" {
			copyTree(w.t, w.Path("disk"), w.Path("copy"))
		}
	}
	w.must("forget $DELETED --yes")

	if needs&lostPack != 0 {
		w.losePhotos()
	}
}

// losePhotos deletes the pack with the photos, after the only backup whose directory is in it too.
func (w *world) losePhotos() {
	all := w.history()
	for _, b := range all {
		if b.Time.Equal(monthsAgo(7)) {
			w.must("forget --yes " + b.ID)
		}
	}

	packs, err := filepath.Glob(w.Path("*/repo/*/packs/*/*"))
	testfiles.Must(w.t, err)
	for _, pack := range packs {
		if info, err := os.Stat(pack); err == nil && info.Size() > photosSize {
			testfiles.Must(w.t, os.Remove(pack))
		}
	}
	testfiles.Must(w.t, os.Remove(w.Path("files/photos")))
}

func (w *world) useHome(name string) {
	w.Env = append(w.Env, "HOME="+w.Path(name), "COFFER_CONFIG="+w.Path(name, "coffer.toml"), "XDG_RUNTIME_DIR="+w.Path(name, "run"))
}

func (w *world) write(name, text string) { testfiles.Write(w.t, w.Home, name, text) }

func (w *world) mkdir(names ...string) {
	for _, name := range names {
		testfiles.Must(w.t, os.MkdirAll(w.Path(name), 0o700))
	}
}

// monthsAgo returns noon in the middle of an earlier month.
func monthsAgo(n int) time.Time {
	now := time.Now()
	return time.Date(now.Year(), now.Month()-time.Month(n), 15, 12, 0, 0, 0, time.UTC)
}

// backUp makes a backup in an earlier month.
func (w *world) backUp(months int) {
	w.t.Helper()
	w.must("backup", timeVariable+"="+monthsAgo(months).Format(time.RFC3339))
}

func (w *world) history() (all []catalog.ChangeSet) {
	testfiles.Must(w.t, json.Unmarshal([]byte(w.must("history --json")), &all))
	return all
}

func (w *world) newestID() string { return w.history()[0].ID }

// must runs a command that has to succeed, and returns its output.
func (w *world) must(command string, env ...string) string {
	w.t.Helper()
	p := w.start(command, env...).wait()
	if p.status != 0 {
		w.t.Fatal(p)
	}
	return strings.Join(p.output, "\n")
}

func (w *world) start(command string, env ...string) *process {
	args := strings.Fields(command)
	for i, arg := range args {
		args[i] = os.Expand(arg, func(name string) string { return w.variables[name] })
	}
	cmd := w.Command("coffer", args...)
	cmd.Env = append(cmd.Env, env...)
	return startProcess(w.t, cmd)
}

// startOperation starts o, which stops before the given call unless that is empty. The user has just changed a file.
func (w *world) startOperation(o *operation, stop string) *process {
	w.write("files/diary", "before "+o.name)
	env := []string{stopVariable + "=" + stop, choiceVariable + "=" + o.chooses}
	if o.full {
		env = append(env, fullVariable+"=yes")
	}
	if o.oneTarget {
		env = append(env, timeVariable+"="+time.Now().Format(time.RFC3339Nano), tagVariable+"="+o.tag)
	}
	return w.start(o.command, env...)
}

// reset returns the machine and its targets to their initial state.
func (w *world) reset() {
	w.killed = false
	testfiles.Must(w.t, os.RemoveAll(w.Home))
	copyTree(w.t, w.initial, w.Home)
}

// after returns the outcome of running the operations one after the other.
func (w *world) after(all ...*operation) outcome {
	var key string
	for _, o := range all {
		key += fmt.Sprint(o.name, ";")
	}
	if result, known := w.serial[key]; known {
		return result
	}

	w.reset()
	for _, o := range all {
		w.startOperation(o, "").wait()
	}
	w.serial[key] = w.survey()
	return w.serial[key]
}

// copyTree copies a folder with the permissions and modification times of its files.
func copyTree(t *testing.T, from, to string) {
	testfiles.Must(t, filepath.Walk(from, func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		dest := to + strings.TrimPrefix(path, from)
		if info.IsDir() {
			return os.MkdirAll(dest, info.Mode().Perm())
		}

		content, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		if err := os.WriteFile(dest, content, info.Mode().Perm()); err != nil {
			return err
		}
		return os.Chtimes(dest, info.ModTime(), info.ModTime())
	}))
}
