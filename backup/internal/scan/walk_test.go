//go:build unix

package scan

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"coffer/backup/internal/chunk"
	"coffer/backup/osfs"
	"coffer/backup/tree"
	"coffer/test/testuser"
)

// A file may change twice within one tick of the clock of its file system. If it was read in between,
// the next run must read it again, because the times do not show the second change.
func TestRacyCtime(t *testing.T) {
	began := time.Unix(1000, 500e6)
	for ctime, trusted := range map[tree.Time]bool{
		{Sec: 1000, Nsec: 490e6}: false,
		{Sec: 1000, Nsec: 450e6}: true,
		{Sec: 1000}:              false, // whole seconds
		{Sec: 999}:               false,
		{Sec: 998}:               true,
	} {
		e := tree.Entry{Ctime: ctime}
		new(run).clearRacyCtime(&e, began)
		if got := e.Ctime == ctime; got != trusted {
			t.Errorf("%+v: trusted %t", ctime, got)
		}
	}
}

// justChanged is a source whose files change once, at the moment when the scan begins to read them.
type justChanged struct {
	*source
	ctime atomic.Pointer[tree.Time] // nil: before the change
}

func (c *justChanged) Stat(name string, e *tree.Entry) error {
	err := c.source.Stat(name, e)
	if ctime := c.ctime.Load(); ctime != nil && e.Type == tree.File {
		e.Ctime = *ctime
	}
	return err
}

func (c *justChanged) File(name string) (tree.SourceFile, error) {
	f, err := c.source.File(name)
	return justChangedFile{SourceFile: f, source: c, name: name}, err
}

type justChangedFile struct {
	tree.SourceFile
	source *justChanged
	name   string
}

func (f justChangedFile) Stat(e *tree.Entry) error {
	now := time.Now()

	// Without nanoseconds, the time would look like that of a file system with a coarse clock.
	f.source.ctime.CompareAndSwap(nil, &tree.Time{Sec: now.Unix(), Nsec: max(uint32(now.Nanosecond()), 1)})
	return f.source.Stat(f.name, e)
}

// Read is slow, so that the change is long ago when the file has been read.
func (f justChangedFile) Read(b []byte) (int, error) {
	time.Sleep(2 * racyWindow)
	return f.SourceFile.Read(b)
}

// If a file changed just before it was read, it may have changed again without a new time. So the next run reads it
// again.
func TestChangedJustBefore(t *testing.T) {
	f := newFixture(t)
	files := &justChanged{source: &source{files: map[string]*sourceFile{"letter": file("dear")}}}
	for run, want := range []int64{4, 4, 0} {
		r := f.scan(func(o *Options) { o.Files = files })
		f.want(r, map[string]string{"letter": "dear"})
		if r.Report.Read != want {
			t.Errorf("run %d has read %d bytes, want %d", run+1, r.Report.Read, want)
		}
	}
}

// Some programs, such as VeraCrypt, preserve the size and mtime of the files that they write.
func TestCtimeAloneRevealsChange(t *testing.T) {
	f := newFixture(t)
	container := file("first")
	files := from(&source{files: map[string]*sourceFile{"container": container}})
	f.scan(files)

	container.overwrite("later")
	f.want(f.scan(files), map[string]string{"container": "later"})
}

// Some file systems have no real ctime, so each of the other signs must be enough as well.
func TestAnySignCausesRead(t *testing.T) {
	r := &run{ctx: t.Context(), store: newFixture(t).st}
	lost := chunk.ID{1}
	in := NewIntake(t.Context(), r.store)
	list, err := in.storeNode(lost[:])
	must(t, errors.Join(err, in.Finish()))

	now := tree.Entry{Type: tree.File, Inode: 1, Ctime: tree.Time{Sec: 1}}
	for sign, change := range map[string]func(old *tree.Entry){
		"none":                 func(*tree.Entry) {},
		"size":                 func(old *tree.Entry) { old.Size++ },
		"mtime":                func(old *tree.Entry) { old.Mtime.Nsec++ },
		"inode":                func(old *tree.Entry) { old.Inode++ },
		"never read":           func(old *tree.Entry) { old.Flags = tree.Missing },
		"lost chunk":           func(old *tree.Entry) { old.Content = []chunk.ID{lost} },
		"lost chunk in a list": func(old *tree.Entry) { old.Flags, old.Content = tree.Indirect, []chunk.ID{list} },
	} {
		old := now
		change(&old)
		if got := r.unchanged(&now, &old); got != (sign == "none") {
			t.Errorf("%s: unchanged = %t", sign, got)
		}
	}
}

// If the old content were saved with the new ctime, later scans would consider the file unchanged.
func TestCtimeAloneRevealsChangeDuringRead(t *testing.T) {
	f := newFixture(t)
	container := file("first")
	container.onRead = sync.OnceFunc(func() { container.overwrite("later") })

	r := f.scan(from(&source{files: map[string]*sourceFile{"container": container}}))
	f.want(r, map[string]string{"container": "later"})
}

// A file that changes during every attempt is saved with its final timestamps, although the copy is outdated or torn.
// The next scan must replace that copy even if the file has not changed since.
func TestInconsistentCopyIsReplaced(t *testing.T) {
	f := newFixture(t)
	busy := file("000")
	busy.onRead = func() { busy.overwrite(fmt.Sprintf("%03d", busy.writes+1)) }
	files := from(&source{files: map[string]*sourceFile{"busy": busy}})
	if r := f.scan(files); f.entry(r, "busy").Flags&tree.Changed == 0 {
		t.Fatal("the file is not marked as changed")
	}

	busy.onRead = nil
	f.want(f.scan(files), map[string]string{"busy": busy.data})
}

// highLatencyDir describes a name only when the scan asks for four of them at once.
type highLatencyDir struct {
	osDir
	asked atomic.Int32
	four  chan struct{}
}

func (d *highLatencyDir) Stat(name string, e *tree.Entry) error {
	if name == "" {
		return d.osDir.Stat(name, e)
	}
	if d.asked.Add(1) == 4 {
		close(d.four)
	}
	select {
	case <-d.four:
		return d.osDir.Stat(name, e)
	case <-time.After(testuser.Timeout):
		return errors.New("nobody asks for other names")
	}
}

// A scan asks a slow disk for several files at the same time.
func TestStatAhead(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	for i := range 1000 {
		f.write(fmt.Sprint(i), "")
	}
	d, err := osfs.Open(f.src)
	must(t, err)
	defer d.Close()
	r := f.scan(func(o *Options) {
		o.Path, o.Files = "disk", &highLatencyDir{osDir: osDir{d}, four: make(chan struct{})}
	})
	if len(r.Report.Failed) > 0 || r.Report.Files != 1000 {
		t.Errorf("%+v", r.Report)
	}
}

// A reader may complete a database before the scanner runs again. A checkpoint at this moment has the new logs, so it
// must not take the database from the last backup.
func TestFileIsReachedBeforeItIsRead(t *testing.T) {
	tasks := make(chan task, 1)
	s := &scanner{run: &run{ctx: t.Context()}, tasks: tasks}
	n := &dirNode{run: s.run, entries: []tree.Entry{{Name: "db", Type: tree.File}}, busy: []bool{false}}

	must(t, s.scanFile(n, 0, &n.entries[0], nil))
	if len(tasks) != 1 || n.visited != 1 || !n.busy[0] {
		t.Errorf("%d tasks, %d entries reached, busy %t", len(tasks), n.visited, n.busy[0])
	}
}
