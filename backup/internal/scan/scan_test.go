//go:build unix

package scan

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.uber.org/zap"

	"coffer/backup/internal/store"
	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/backup/tree"
	"coffer/seal"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testmount"
	"coffer/test/testuser"
	"coffer/upstream"
	"coffer/upstream/folder"
)

// fixture is a repository with its last scan.
type fixture struct {
	*testing.T
	st   *store.Store
	src  string
	last *Result
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	backend, err := folder.Create(t.TempDir())
	must(t, err)
	conf := store.Config{Backend: backend, Keys: seal.NewKey().Keys(seal.NewID())}
	st, err := store.Open(conf)
	must(t, err)
	return &fixture{T: t, st: st, src: t.TempDir()}
}

var must = testfiles.Must

func (f *fixture) write(name, content string) { testfiles.Write(f.T, f.src, name, content) }

// scan compares the source with the last scan.
func (f *fixture) scan(with ...func(*Options)) *Result {
	f.Helper()
	r, err := f.try(with...)
	must(f.T, err)
	f.last = r
	return r
}

func (f *fixture) try(with ...func(*Options)) (*Result, error) {
	o := Options{Path: f.src, Log: zap.NewNop()}
	if f.last != nil {
		o.Parent = &f.last.Root
		o.Mounts = f.last.Mounts
	}
	for _, fn := range with {
		fn(&o)
	}
	return Run(f.Context(), f.st, o)
}

// files returns the content of each file in a result, and "/" for each directory.
func (f *fixture) files(r *Result) map[string]string {
	f.Helper()
	out := make(map[string]string)
	f.list(&r.Root, "", out)
	return out
}

func (f *fixture) list(dir *tree.Entry, at string, out map[string]string) {
	f.Helper()
	must(f.T, f.st.Refresh(f.Context()))
	entries, err := f.st.Dir(f.Context(), dir.Subtree)
	must(f.T, err)
	for i := range entries {
		e, p := &entries[i], path.Join(at, entries[i].Name)
		switch {
		case e.Type == tree.Dir:
			out[p] = "/"
			f.list(e, p, out)
		case e.Type == tree.File && e.Size > 1<<30:
			out[p] = fmt.Sprintf("%d bytes", e.Size)
		case e.Type == tree.File:
			spans, err := f.st.Spans(f.Context(), e)
			must(f.T, err)
			content := make([]byte, 0, e.Size)
			for _, s := range spans {
				part := make([]byte, s.Len)
				if !s.Hole {
					part, err = f.st.Chunk(f.Context(), s.ID, false)
					must(f.T, err)
				}
				content = append(content, part...)
			}
			out[p] = string(content)
		}
	}
}

func (f *fixture) want(r *Result, want map[string]string) {
	f.Helper()
	testfiles.WantEqual(f.T, f.files(r), want)
}

// source is a source in memory.
type source struct {
	files map[string]*sourceFile // by path
	at    string
}

type sourceFile struct {
	data   string
	size   int64         // that Stat reports
	opened chan struct{} // closed when the file is opened; may be nil
	goOn   chan struct{} // Read waits for this channel before the end of the file; may be nil
	onRead func()        // called before each Read; may be nil
	writes int64         // advances the ctime
	err    error         // Read returns it instead of io.EOF; may be nil
}

// overwrite replaces the content with data of the same size, like a program that then sets the mtime back.
func (f *sourceFile) overwrite(data string) {
	f.data = data
	f.writes++
}

func (s *source) Names() ([]string, error) {
	names := make(map[string]bool)
	for p := range s.files {
		if rest, ok := strings.CutPrefix(p, s.at); ok {
			name, _, _ := strings.Cut(rest, "/")
			names[name] = true
		}
	}
	return slices.Sorted(maps.Keys(names)), nil
}

func (s *source) Stat(name string, e *tree.Entry) error {
	*e = tree.Entry{Type: tree.Dir, Mode: 0o755, Ctime: tree.Time{Sec: 1}}
	if f := s.files[s.at+name]; f != nil {
		e.Type, e.Size = tree.File, f.size
		e.Ctime.Sec += f.writes
	}
	return nil
}

func (s *source) Details(string, *tree.Entry) error { return nil }
func (s *source) Dir(name string) (tree.SourceDir, error) {
	return &source{s.files, s.at + name + "/"}, nil
}
func (s *source) Close() error { return nil }
func (s *source) File(name string) (tree.SourceFile, error) {
	f := s.files[s.at+name]
	if f.opened != nil {
		close(f.opened)
	}
	return &openFile{s: s, name: name, f: f, r: strings.NewReader(f.data)}, nil
}

type openFile struct {
	s    *source
	name string
	f    *sourceFile
	r    *strings.Reader
}

func (o *openFile) Read(b []byte) (int, error) {
	if o.f.onRead != nil {
		o.f.onRead()
	}
	if o.r.Len() == 0 && o.f.goOn != nil {
		<-o.f.goOn
	}
	if o.r.Len() == 0 && o.f.err != nil {
		return 0, o.f.err
	}
	return o.r.Read(b)
}
func (o *openFile) Stat(e *tree.Entry) error        { return o.s.Stat(o.name, e) }
func (o *openFile) Details(*tree.Entry) error       { return nil }
func (o *openFile) Close() error                    { return nil }
func from(s *source) func(*Options)                 { return func(o *Options) { o.Files = s } }
func file(data string) *sourceFile                  { return &sourceFile{data: data, size: int64(len(data))} }
func sized(data string, reported int64) *sourceFile { return &sourceFile{data: data, size: reported} }

// The reported size can be wrong: FUSE with direct I/O and /proc report 0.
func TestSizeIsNotTrusted(t *testing.T) {
	f := newFixture(t)
	long := strings.Repeat("0123456789", 300_000)
	r := f.scan(from(&source{files: map[string]*sourceFile{"zero": sized("content", 0), "less": sized(long, 7),
		"more": sized("short", 4096), "far more": sized("short", 1<<40), "right": file("x"), "none": file("")}}))
	f.want(r, map[string]string{"zero": "content", "less": long, "more": "short", "far more": "short", "right": "x", "none": ""})
	if r.Partial || len(r.Report.Warnings) > 0 {
		t.Errorf("partial, %v", r.Report.Warnings)
	}
	const real = "/proc/sys/kernel/ostype" // size 0
	b, err := os.ReadFile(real)
	must(t, err)
	f.src = real
	if got := f.files(f.scan()); got["ostype"] != string(b) {
		t.Errorf("%s is %q in the backup", real, got)
	}
}

// A sparse file can be longer than the memory, and the sum of two can be larger than an int64.
func TestHugeSparseFiles(t *testing.T) {
	f := newFixture(t)
	src, err := os.MkdirTemp("/dev/shm", "coffer-test") // a file on tmpfs can have any size
	must(t, err)
	defer os.RemoveAll(src)
	f.src = src
	f.write("letter", "dear")
	for name, size := range map[string]int64{"a": 500 << 40, "b": 7 << 60, "c": 7 << 60} {
		f.write(name, "begin")
		must(t, os.Truncate(filepath.Join(src, name), size))
	}
	r := f.scan()
	f.want(r, map[string]string{"letter": "dear", "a": "549755813888000 bytes", "b": "8070450532247928832 bytes", "c": "8070450532247928832 bytes"})
	if r.Root.Size != 1<<63-1 || r.Report.Read > 10<<20 {
		t.Errorf("size %d, %d bytes read", r.Root.Size, r.Report.Read)
	}
}

// If a bind mount disappears, an empty directory is left. Its files do not count as deleted.
func TestBindMountDisappears(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}
	f := newFixture(t)
	other := t.TempDir() // in the same file system
	must(t, os.WriteFile(filepath.Join(other, "photo"), []byte("smile"), 0o644))
	f.write("disk/under", "the mount")
	disk := filepath.Join(f.src, "disk")
	must(t, testmount.Mount(other, disk, "", testmount.Bind, ""))
	want := map[string]string{"disk": "/", "disk/photo": "smile"}
	f.want(f.scan(), want)
	must(t, testmount.Unmount(disk, 0))
	r := f.scan()
	want["disk/under"] = "the mount"
	f.want(r, want)
	if len(r.Report.Failed) != 1 || r.Report.Failed[0].Path != disk {
		t.Errorf("failed: %v", r.Report.Failed)
	}
}

// enteredDir calls entered before a scan opens the directory "a".
type enteredDir struct {
	osDir
	entered func()
}

func (d enteredDir) Dir(name string) (tree.SourceDir, error) {
	if name == "a" {
		d.entered()
	}
	return d.osDir.Dir(name)
}

// If a disk is unplugged while the scan is in another folder, its files do not count as deleted, either.
func TestDiskIsUnpluggedMeanwhile(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}
	f := newFixture(t)
	f.write("a/letter", "dear")
	other := t.TempDir()
	must(t, os.WriteFile(filepath.Join(other, "photo"), []byte("smile"), 0o644))
	disk := filepath.Join(f.src, "disk")
	must(t, os.Mkdir(disk, 0o755))
	must(t, testmount.Mount(other, disk, "", testmount.Bind, ""))
	top, err := osfs.Open(f.src)
	must(t, err)
	defer top.Close()
	unplug := func() {}
	source := func(o *Options) { o.Files = enteredDir{osDir{top}, unplug} }
	f.scan(source)
	unplug = func() { must(t, testmount.Unmount(disk, 0)) }
	r := f.scan(source)
	f.want(r, map[string]string{"a": "/", "a/letter": "dear", "disk": "/", "disk/photo": "smile"})
	if len(r.Report.Failed) != 1 || r.Report.Failed[0].Path != disk {
		t.Errorf("failed: %v", r.Report.Failed)
	}
}

// A target inside the source is not backed up, even if the source contains it by another path or
// device.
func TestTargetInside(t *testing.T) {
	f := newFixture(t)
	id := f.st.TargetID()
	f.write("photo", "smile")
	f.write("media/disk/coffer.json", fmt.Sprintf(`{"key_id":"%s"}`, id))
	f.write("media/disk/repo/pack", "sealed")
	backend, err := folder.Create(filepath.Join(f.src, "third")) // as it is on a disk
	must(t, err)
	profile := fmt.Sprintf(`{"key_id":"%s"}`, id)
	_, err = backend.Put(t.Context(), "coffer.json", strings.NewReader(profile), int64(len(profile)), upstream.PutOptions{})
	must(t, err)
	f.write("second/coffer.json", `{"key_id": "0123456789abcdef"}`)
	f.write("second/repo", "sealed")
	f.write("old/coffer.json", `{"key_id": "ffffffffffffffff"}`) // backups with another key are saved like other files
	r := f.scan(func(o *Options) { o.Targets = []string{"0123456789abcdef"} })
	f.want(r, map[string]string{"photo": "smile", "media": "/", "old": "/", "old/coffer.json": `{"key_id": "ffffffffffffffff"}`})
	f.src = filepath.Join(f.src, "media/disk")
	f.last = nil
	if _, err := f.try(); !errors.Is(err, errTarget) {
		t.Errorf("a target as the source: got %v, want errTarget", err)
	}
}

// The report lists files that a new rule excludes, but not those that were always excluded.
func TestNewlyExcluded(t *testing.T) {
	f := newFixture(t)
	for _, name := range []string{"grows", "a.iso", "old.tmp", "cache/x", "dir/film", "kept"} {
		f.write(name, "x")
	}
	rules := func(o *Options) {
		o.Exclude = []string{"*.tmp"}
		o.ExcludeLarger = 10
		o.ExcludeCaches = true
	}
	if r := f.scan(rules); len(r.Report.Excluded) > 0 {
		t.Errorf("the first scan reports files as newly excluded: %q", r.Report.Excluded)
	}
	f.write("grows", "more than ten bytes")
	f.write("cache/CACHEDIR.TAG", "Signature: 8a477f597d28d172789f06886806bc55")
	more := func(o *Options) { o.Exclude = append(o.Exclude, "*.iso", "film") }
	r := f.scan(rules, more)
	want := []string{"a.iso", "cache", "dir/film", "grows"}
	for i := range want {
		want[i] = filepath.Join(f.src, want[i])
	}
	if got := slices.Sorted(slices.Values(r.Report.Excluded)); !slices.Equal(got, want) {
		t.Errorf("newly excluded: %q, want %q", got, want)
	}
	if r = f.scan(rules, more); len(r.Report.Excluded) > 0 {
		t.Errorf("said again: %q", r.Report.Excluded)
	}
}

// A tree may be deeper than the limit of open files.
func TestDeepTree(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t) {
		return
	}
	f := newFixture(t)
	must(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: 300, Max: 300}))
	const depth = 1200
	must(t, os.Chdir(f.src))
	for range depth {
		must(t, os.Mkdir("d", 0o755))
		must(t, os.WriteFile("above", []byte("x"), 0o644))
		must(t, os.Chdir("d"))
	}
	must(t, os.WriteFile("bottom", []byte("x"), 0o644))
	must(t, os.Chdir("/"))
	defer func() { // os.RemoveAll keeps too many files open
		must(t, exec.Command("rm", "-r", f.src+"/d").Run())
	}()
	r := f.scan()
	if len(r.Report.Failed) > 0 {
		t.Fatalf("%d failed, the first: %.200v", len(r.Report.Failed), r.Report.Failed[0])
	}
	files := f.files(r)
	if _, ok := files[strings.Repeat("d/", depth)+"bottom"]; !ok || len(files) != 2*depth+1 {
		t.Errorf("%d entries", len(files))
	}
}

// checkpoints collects checkpoints.
type checkpoints struct{ results chan *Result }

func (c *checkpoints) options(o *Options) {
	c.results = make(chan *Result, 10)
	o.Checkpoint = func(_ context.Context, r *Result) error { c.results <- r; return nil }
}

// A checkpoint contains the files that are finished. All others are as in the last backup.
func TestCheckpoint(t *testing.T) {
	f := newFixture(t)
	before := &source{files: map[string]*sourceFile{"b/half": file("old"), "b/later": file("old"), "b/gone": file("old"), "c/x": file("old")}}
	f.scan(from(before))
	long := strings.Repeat("half read ", 1_000_000)
	half := &sourceFile{data: long, size: 1, opened: make(chan struct{}), goOn: make(chan struct{})}
	now := &source{files: map[string]*sourceFile{"a/first": sized("new", 99), "b/a": sized("new", 99), "b/half": half,
		"b/later": sized("new", 99), "c/x": sized("new", 99), "d/new": sized("new", 99)}}

	var k checkpoints
	stop, ended := make(chan struct{}), make(chan error)
	go func() {
		_, err := f.try(from(now), k.options, func(o *Options) {
			save, goOn := o.Checkpoint, sync.OnceFunc(func() { close(half.goOn) })
			o.Stop, o.CheckpointInterval = stop, 10*time.Millisecond
			o.Checkpoint = func(ctx context.Context, r *Result) error {
				context.AfterFunc(ctx, goOn)
				return save(ctx, r)
			}
		})
		ended <- err
	}()
	<-half.opened // its reader waits until the run ends, and must not delay the checkpoints

	r := <-k.results
	files := f.files(r)
	for files["a/first"] != "new" || files["b/a"] != "new" { // the other reader may still be busy with one of them
		r = <-k.results
		files = f.files(r)
	}
	if !r.Incomplete || files["b/half"] != "old" {
		t.Errorf("checkpoint: %.40q", files)
	}

	go func() {
		for range k.results {
		}
	}()
	close(stop)
	if err := <-ended; !errors.Is(err, report.ErrStopped) {
		t.Fatalf("stopped: %v", err)
	}

	left := int64(len(long))
	beside, err := f.st.FileIDs(t.Context(), &tree.Entry{Flags: tree.Indirect, Content: r.HalfReadLists})
	if err != nil {
		t.Fatal(err)
	}
	for _, id := range beside {
		b, err := f.st.Chunk(t.Context(), id, false)
		left -= int64(len(b))
		if err != nil {
			t.Errorf("a chunk of the half-read file is missing: %v", err)
		}
	}

	f.last = r
	half.opened = nil
	r = f.scan(from(now))
	f.want(r, map[string]string{"a": "/", "a/first": "new", "b": "/", "b/a": "new", "b/half": long, "b/later": "new", "c": "/", "c/x": "new", "d": "/", "d/new": "new"})
	if r.Report.Added > left+10<<10 {
		t.Errorf("the run stored %d bytes after the checkpoint, but only %d were left to store", r.Report.Added, left)
	}
}

// A changed file is saved before the run reaches it. If the run has passed it already, the file is saved again. Later
// checkpoints and the result contain the new content.
func TestChangedFirst(t *testing.T) {
	f := newFixture(t)
	f.write("a/passed", "old")
	f.write("z/later", "old")
	f.write("z/deep/letter", "old")
	for i := range 300 { // more files than the scanner may be ahead of the readers
		f.write(fmt.Sprintf("m/%03d", i), "")
	}
	top, err := osfs.Open(f.src)
	must(t, err)
	defer top.Close()
	slow := &slowDir{osDir{top}, make(chan struct{}), make(chan struct{}, 300)}

	var k checkpoints
	changes := make(chan []string, 2)
	done := make(chan *Result)
	go func() {
		r, err := f.try(func(o *Options) { o.Files = slow }, k.options, func(o *Options) {
			o.CheckpointInterval = 20 * time.Millisecond
			o.Changed = func() []string {
				select {
				case c := <-changes:
					return c
				default:
					return nil
				}
			}
		})
		if err != nil {
			t.Error(err)
		}
		done <- r
	}()
	<-slow.reading
	<-slow.reading // all readers are busy

	f.write("a/passed", "new")
	f.write("z/deep/letter", "new")
	changes <- []string{filepath.Join(f.src, "a/passed"), filepath.Join(f.src, "z/deep/letter"), "/elsewhere"}
	for seen := 0; seen < 3; { // from now on, each checkpoint must contain them
		files := f.files(<-k.results)
		if _, reached := files["z/later"]; reached {
			t.Fatal("the run reached its end before three checkpoints contained the changes")
		}
		if files["a/passed"] == "new" && files["z/deep/letter"] == "new" {
			seen++
		} else if seen > 0 {
			t.Fatalf("a later checkpoint lacks the new files: %.40q", files)
		}
	}

	close(slow.goOn)
	go func() {
		for range k.results {
		}
	}()
	files := f.files(<-done)
	if files["a/passed"] != "new" || files["z/deep/letter"] != "new" || files["z/later"] != "old" || len(files) != 307 {
		t.Errorf("the final result has %d files, %.40q", len(files), files)
	}
}

// A file that appears during the run and cannot be read is reported, too.
func TestChangedIsUnreadable(t *testing.T) {
	if !testuser.Isolate(t, testuser.DropPrivileges...) {
		return
	}
	f := newFixture(t)
	f.write("0/old", "old")
	f.write("a/old", "old")
	top, err := osfs.Open(f.src)
	must(t, err)
	defer top.Close()

	secret := filepath.Join(f.src, "0/secret")
	changes := make(chan []string)
	source := enteredDir{osDir{top}, func() { // the run has passed "0"
		must(t, os.WriteFile(secret, nil, 0))
		changes <- []string{secret}
	}}
	r := f.scan(func(o *Options) {
		o.Files, o.CheckpointInterval = source, time.Millisecond
		o.Checkpoint = func(context.Context, *Result) error { return nil }
		o.Changed = func() []string {
			select {
			case c := <-changes:
				return c
			default:
				return nil
			}
		}
	})

	if len(r.Report.Failed) != 1 || r.Report.Failed[0].Path != secret || !r.Partial {
		t.Errorf("partial: %v, failed: %v", r.Partial, r.Report.Failed)
	}
}

// slowDir has files in "m" that hang until goOn is closed, like files on a network disk that does not
// answer.
type slowDir struct {
	osDir
	goOn    chan struct{}
	reading chan struct{}
}

func (d *slowDir) Dir(name string) (tree.SourceDir, error) {
	sub, err := d.osDir.Dir(name)
	if name == "m" && err == nil {
		sub = &slowDir{sub.(osDir), d.goOn, d.reading}
	}
	return sub, err
}

func (d *slowDir) File(name string) (tree.SourceFile, error) {
	f, err := d.osDir.File(name)
	d.reading <- struct{}{}
	return &slowFile{f, d.goOn}, err
}

type slowFile struct {
	tree.SourceFile
	goOn chan struct{}
}

func (f *slowFile) Read(b []byte) (int, error) {
	<-f.goOn
	return 0, io.EOF
}

// Sparse files can be larger than any disk. Their sum must not overflow, because a directory with a negative size
// cannot be read.
func TestIntakeOfHugeFiles(t *testing.T) {
	in := NewIntake(t.Context(), newFixture(t).st)
	var dir tree.Entry
	must(t, in.Dir(&dir, []tree.Entry{{Name: "a", Type: tree.File, Size: math.MaxInt64}, {Name: "b", Type: tree.File, Size: 1}}))
	if dir.Size != math.MaxInt64 {
		t.Errorf("size %d", dir.Size)
	}
	must(t, in.Finish())
}

// Files on overlayfs have other device numbers than their directories. They are not read again.
func TestOverlayIsNotReadAgain(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}
	f := newFixture(t)
	f.write("low/file", "old")
	testuser.Shell(t, f.src, `mkdir up both; mount -t tmpfs none up; mkdir up/u up/w; mount -t overlay none -o xino=off,lowerdir=low,upperdir=up/u,workdir=up/w both`)
	defer testuser.Shell(t, f.src, "umount --lazy both up")
	time.Sleep(2 * racyWindow)
	o := func(o *Options) { o.Path = f.src + "/both" }
	f.scan(o)
	if r := f.scan(o); r.Report.Unchanged != 1 || r.Report.Read != 0 {
		t.Errorf("%+v", r.Report)
	}
}

// Snapper's subvolume and read-only snapshots are excluded, unless they are the source or have been received. Other
// subvolumes, and ordinary folders called .snapshots, are saved.
func TestBtrfsSnapshots(t *testing.T) {
	need.Disks(t)
	need.Programs(t, "mkfs.btrfs")
	testuser.LockDisks(t)
	f := newFixture(t)
	testuser.Shell(t, f.src, `mkdir disk; truncate -s 128M image; mkfs.btrfs -q image; mount -o loop image disk`)
	defer testuser.Shell(t, f.src, "umount --lazy disk")
	f.src += "/disk"
	testuser.Shell(t, f.src, `btrfs subvolume create home; btrfs subvolume create .snapshots; btrfs subvolume create archive
		touch home/a .snapshots/b archive/c; btrfs property set archive ro true
		btrfs subvolume snapshot -r home frozen; btrfs subvolume snapshot home clone; mkdir home/.snapshots; touch home/.snapshots/d`)
	f.want(f.scan(), map[string]string{".snapshots": "/", "frozen": "/", "archive": "/", "archive/c": "", "clone": "/", "clone/a": "",
		"home": "/", "home/a": "", "home/.snapshots": "/", "home/.snapshots/d": ""})

	// An incremental receive makes a read-only snapshot of the previous one.
	testuser.Shell(t, f.src, `mkdir inbox; touch home/e; btrfs subvolume snapshot -r home later; btrfs send frozen | btrfs receive inbox
		btrfs send -p frozen later | btrfs receive inbox; btrfs subvolume delete inbox/frozen`)
	disk := f.src
	f.src, f.last = disk+"/inbox", nil
	f.want(f.scan(), map[string]string{"later": "/", "later/a": "", "later/e": "", "later/.snapshots": "/", "later/.snapshots/d": ""})

	f.src, f.last = disk+"/frozen", nil
	f.want(f.scan(), map[string]string{"a": ""})
}

// A file system snapshot that has failed to mount must not make the files look deleted.
func TestEmptyFileSystemSnapshotDeletesNothing(t *testing.T) {
	f := newFixture(t)
	f.write("letter", "live")
	frozen := t.TempDir()
	testfiles.Write(t, frozen, "letter", "frozen")
	f.scan(func(o *Options) { o.ReadFrom = frozen })

	r := f.scan(func(o *Options) { o.ReadFrom = t.TempDir() })
	if len(r.Report.Failed) == 0 || !r.Partial {
		t.Errorf("failed %v, partial %v", r.Report.Failed, r.Partial)
	}
	f.want(r, map[string]string{"letter": "frozen"})
}

// A partial scan must also visit the paths whose backup depends on a touched file.
func TestPartialScanVisitsDependentPaths(t *testing.T) {
	for touched, dependent := range map[string]string{
		"/top":                  "/top/any/file",
		"/top/dir":              "/top/dir/any/file",
		"/top/dir/db":           "/top/dir/db-wal",
		"/top/dir/db-wal":       "/top/dir/db",
		"/top/dir/db-shm":       "/top/dir/db-journal",
		"/top/dir/CACHEDIR.TAG": "/top/dir/sibling",
		"/top/dir/coffer.json":  "/top/dir/sibling",
	} {
		visits := Visits("/top", []string{touched, touched + "/inner"})
		if !visits(dependent) || visits("/top/other") != (touched == "/top") {
			t.Errorf("%s: the scan visits %s: %t, and /top/other: %t", touched, dependent, visits(dependent), visits("/top/other"))
		}
	}
}

// Renaming a directory produces no events for its files, so a partial scan cannot take them from the last snapshot.
func TestPartialScanNoticesReplacedDirectory(t *testing.T) {
	f := newFixture(t)
	f.write("dir/old", "old")
	f.scan()
	f.write("next/new", "new")
	f.write("next/touched", "touched")
	must(t, os.RemoveAll(filepath.Join(f.src, "dir")))
	must(t, os.Rename(filepath.Join(f.src, "next"), filepath.Join(f.src, "dir")))

	r := f.scan(func(o *Options) { o.Touched = []string{filepath.Join(f.src, "dir/touched")} })
	f.want(r, map[string]string{"dir": "/", "dir/new": "new", "dir/touched": "touched"})
}
