package scan

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"coffer/backup/osfs"
	"coffer/backup/tree"
)

// A file may change twice within one tick of the clock of its file system. If it was read in between,
// the next run must read it again, because the times do not show the second change.
func TestDistrust(t *testing.T) {
	began := time.Unix(1000, 500e6)
	for ctime, trusted := range map[tree.Time]bool{
		{Sec: 1000, Nsec: 490e6}: false,
		{Sec: 1000, Nsec: 450e6}: true,
		{Sec: 1000}:              false, // whole seconds
		{Sec: 999}:               false,
		{Sec: 998}:               true,
	} {
		e := tree.Entry{Ctime: ctime}
		new(run).distrust(&e, began)
		if got := e.Ctime == ctime; got != trusted {
			t.Errorf("%+v: trusted %t", ctime, got)
		}
	}
}

// farDir describes a name only when the scan asks for four of them at once.
type farDir struct {
	osDir
	asked atomic.Int32
	four  chan struct{}
}

func (d *farDir) Stat(name string, e *tree.Entry) error {
	if name == "" {
		return d.osDir.Stat(name, e)
	}
	if d.asked.Add(1) == 4 {
		close(d.four)
	}
	select {
	case <-d.four:
		return d.osDir.Stat(name, e)
	case <-time.After(10 * time.Second):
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
		o.Path, o.Files = "disk", &farDir{osDir: osDir{d}, four: make(chan struct{})}
	})
	if len(r.Report.Failed) > 0 || r.Report.Files != 1000 {
		t.Errorf("%+v", r.Report)
	}
}
