package backup

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"coffer/backup/pack"
	"coffer/backup/snapshot"
	"coffer/backup/store"
)

// tear cuts each object whose name begins with prefix to a part of its size.
func (f *fixture) tear(prefix string, part float64) {
	for name, content := range f.all() {
		if strings.HasPrefix(name, prefix) {
			f.put(name, content[:int(part*float64(len(content)))])
		}
	}
}

// restoresElsewhere restores the newest snapshot on a machine without a cache, and compares it with the source.
func (f *fixture) restoresElsewhere() {
	f.tb.Helper()
	other := &fixture{tb: f.tb, conf: f.conf}
	other.conf.CacheDir = ""
	other.conf.StateDir = ""
	other.reopen()

	out, report := other.restore()
	if len(report.Failed) > 0 {
		f.tb.Fatalf("restore: %v", report.Failed)
	}
	same(f.tb, out, f.src)
}

func skipUnchanged(o *BackupOptions) { o.SkipUnchanged = true }

// A NAS that loses power may tear objects that it has confirmed. The next backup must store their data again, also if no
// file has changed.
func TestTornObjects(t *testing.T) {
	for _, prefix := range []string{store.PackDir, store.IndexDir, store.SnapshotDir, ""} {
		for _, part := range []float64{0, 0.5} {
			t.Run(fmt.Sprint(prefix, part), func(t *testing.T) {
				f := newFixture(t)
				f.write("photo", random(1, 100<<10))
				f.settle()
				f.backup()

				f.tear(prefix, part)
				f.reopen()
				f.backup(skipUnchanged)
				f.restoresElsewhere()
			})
		}
	}
}

// A service keeps its Repo. It lists the packs again only if it has a reason.
func TestDoubtedTarget(t *testing.T) {
	f := newFixture(t)
	f.write("photo", random(1, 100<<10))
	f.settle()
	f.backup()

	f.tear(store.PackDir, 0)
	if _, report := f.backup(skipUnchanged); report.Read > 0 {
		t.Error("each backup lists all packs")
	}
	f.backup(skipUnchanged, func(o *BackupOptions) { o.Doubted = time.Now() })
	f.restoresElsewhere()
}

// A stick that is pulled during a write may keep the name of the object, without its content.
func TestInterruptedWrites(t *testing.T) {
	f := newFixture(t)
	f.write("letter", []byte("dear"))
	f.backup()

	name := pack.NewName(nil)
	f.put(store.PackName(name), nil)
	f.sound(f.src)

	for _, dir := range []string{store.IndexDir, store.SnapshotDir, store.RemovalDir} {
		f.put(dir+name.String(), nil)
	}
	if _, err := f.reopen().Snapshots(t.Context()); !errors.Is(err, snapshot.ErrBadSnapshot) {
		t.Errorf("a reader cannot know that the empty snapshot was never confirmed, but its error is %v", err)
	}

	f.write("letter", []byte("dear Anna"))
	f.backup()
	f.sound(f.src)
}
