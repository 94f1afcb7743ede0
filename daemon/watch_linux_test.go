package daemon

import (
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/fsnotify/fsnotify"

	"coffer/internal/config"
	"coffer/internal/ignore"
	"coffer/test/testuser"
)

// watchFixture is a folder with a running watcher, and a job that records changes.
type watchFixture struct {
	*job
	w    *watcher
	root string
}

func watch(t *testing.T, root string, change func(*folderPlan)) watchFixture {
	t.Helper()
	c := testFolder("docs")
	c.Path, c.ScanOnly = root, false
	if change != nil {
		change(&c)
	}
	d := newDaemon(t.Context(), bareSetup(t.TempDir()).Config)
	f := newFolder(d, c)
	j := newJob(newTarget(d, targetPlan{Name: "home"}, new(fakeRepo)), f)
	d.current.Store(&workerSet{machine: d.Machine(), jobs: []*job{j}})
	f.watcher.sync()
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() { defer close(ended); f.watcher.run(ctx) }()
	t.Cleanup(func() { cancel(); <-ended })
	return watchFixture{j, f.watcher, root}
}

func (w watchFixture) state() WatchStatus { return w.folder.status(nil).Watch }

// want checks that a change has been noted since the last call.
func (w watchFixture) want(t *testing.T, what string) {
	t.Helper()
	if len(w.drain(t)) == 0 {
		t.Errorf("%s: not seen", what)
	}
}

// awaitPath waits until a change of path has been noted, and forgets all changes. It is for folders in which
// [watchFixture.drain] cannot watch a marker.
func (w watchFixture) awaitPath(t *testing.T, path string) {
	t.Helper()
	testuser.Eventually(t, "a change of "+path, func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		if _, noted := w.changes.pending[path]; !noted {
			return false
		}
		w.changes = newChangeQueue(w.folder.config.Folder)
		return true
	})
}

// ignores checks that action causes no change to be noted.
func (w watchFixture) ignores(t *testing.T, what string, action func()) {
	t.Helper()
	w.drain(t)
	action()
	if paths := w.drain(t); len(paths) > 0 {
		t.Errorf("%s: the watcher noted changes of %q", what, paths)
	}
}

// drain returns and forgets the changed paths. Because inotify delivers events in order, all earlier changes have
// arrived once the watcher notes the marker that drain creates.
func (w watchFixture) drain(t *testing.T) (paths []string) {
	t.Helper()
	marker := "marker-" + rand.Text()
	if err := os.Symlink("nowhere", filepath.Join(w.root, marker)); err != nil {
		t.Fatal(err)
	}

	isMarker := func(path string) bool { return strings.HasSuffix(path, marker) }
	testuser.Eventually(t, "the marker's event", func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		paths = slices.Collect(maps.Keys(w.changes.pending))
		if !slices.ContainsFunc(paths, isMarker) {
			return false
		}
		w.changes = newChangeQueue(w.folder.config.Folder)
		return true
	})
	return slices.DeleteFunc(paths, isMarker)
}

func mkdir(t *testing.T, path string) {
	t.Helper()
	if err := os.MkdirAll(path, 0o700); err != nil {
		t.Fatal(err)
	}
}

// wantDirectories waits until this many directories are watched.
func (w watchFixture) wantDirectories(t *testing.T, want int) {
	t.Helper()
	for end := time.Now().Add(testuser.Timeout); ; time.Sleep(time.Millisecond) {
		got := w.state().Directories
		if got == want {
			return
		}
		if time.Now().After(end) {
			t.Errorf("%d directories watched, want %d", got, want)
			return
		}
	}
}

// TestWatch: each kind of change below the folder is noted.
func TestWatch(t *testing.T) {
	root := t.TempDir()
	mkdir(t, filepath.Join(root, "a/b/c"))
	w := watch(t, root, nil)
	w.wantDirectories(t, 4)
	file := filepath.Join(root, "a/b/c/file")
	write(t, file, "1")
	w.want(t, "new file")
	write(t, file, "2")
	w.want(t, "write")
	if err := os.Chmod(file, 0o644); err != nil {
		t.Fatal(err)
	}
	w.want(t, "mode")
	if err := syscall.Setxattr(file, "user.coffer", []byte("x"), 0); err == nil { // not every file system has them
		w.want(t, "attribute")
	}
	rename(t, file, file+"2")
	w.want(t, "rename")
	if err := os.Remove(file + "2"); err != nil {
		t.Fatal(err)
	}
	w.want(t, "removal")
	if err := os.Symlink("/nowhere", file); err != nil {
		t.Fatal(err)
	}
	w.want(t, "symlink")
	w.ignores(t, "reading", func() {
		if _, err := os.ReadDir(root); err != nil {
			t.Fatal(err)
		}
	})
}

// TestWatchMoved: a moved directory is watched under its new name, unless it leaves the folder.
func TestWatchMoved(t *testing.T) {
	root, outside := t.TempDir(), t.TempDir()
	mkdir(t, filepath.Join(root, "a/sub/deep"))
	mkdir(t, filepath.Join(outside, "in/sub"))
	w := watch(t, root, nil)
	for i := range 20 {
		from, to := fmt.Sprint(root, "/a"), fmt.Sprint(root, "/b")
		if i%2 == 1 {
			from, to = to, from
		}
		rename(t, from, to)
		w.want(t, "move")
		mkdir(t, filepath.Join(to, "sub/deep", fmt.Sprint("new", i)))
		w.want(t, "directory in the moved one")
		write(t, filepath.Join(to, "sub/deep", fmt.Sprint("new", i), "file"), "1")
		w.want(t, "file in the new directory of the moved one")
	}
	rename(t, filepath.Join(root, "a"), filepath.Join(outside, "a"))
	w.want(t, "move out")
	w.ignores(t, "write outside", func() { write(t, filepath.Join(outside, "a/sub/file"), "1") })
	rename(t, filepath.Join(outside, "in"), filepath.Join(root, "in"))
	w.want(t, "move in")
	write(t, filepath.Join(root, "in/sub/file"), "1")
	w.want(t, "write in what was moved in")
	w.wantDirectories(t, 3)
}

// TestWatchMovedAtOnce: the watcher is adding a new directory, and another directory is moved into it. The watcher
// adds the moved directory, too.
func TestWatchMovedAtOnce(t *testing.T) {
	root := t.TempDir()
	const n = 20
	for i := range n {
		mkdir(t, fmt.Sprint(root, "/old", i))
	}
	w := watch(t, root, nil)
	w.w.mu.Lock()
	w.w.watchDir = func(dir string) error {
		if number, ok := strings.CutPrefix(dir, root+"/new"); ok && !strings.Contains(number, "/") {
			_ = os.Rename(root+"/old"+number, dir+"/moved") // it fails the second time, because the file has moved
		}
		return w.w.fs.Add(dir)
	}
	w.w.mu.Unlock()
	for i := range n {
		mkdir(t, fmt.Sprint(root, "/new", i))
		w.want(t, "move")
	}
	w.w.mu.Lock()
	w.w.watchDir = nil
	w.w.mu.Unlock()
	for i := range n {
		write(t, fmt.Sprint(root, "/new", i, "/moved/file"), "1")
		w.want(t, fmt.Sprint("write in ", i))
	}
}

// TestWatchTree: after many directories were created at once, no later write is missed.
func TestWatchTree(t *testing.T) {
	root := t.TempDir()
	w := watch(t, root, nil)
	var leaves []string
	for i := range 30 {
		leaf := filepath.Join(root, fmt.Sprint("t", i%3), fmt.Sprint(i), "x/y/z")
		mkdir(t, leaf)
		write(t, filepath.Join(leaf, "f"), "1")
		leaves = append(leaves, leaf)
	}
	w.want(t, "tree")
	w.wantDirectories(t, 1+3+30*4)
	for _, leaf := range leaves {
		write(t, filepath.Join(leaf, "f"), "2")
		w.want(t, leaf)
	}
	if err := os.RemoveAll(filepath.Join(root, "t0")); err != nil {
		t.Fatal(err)
	}
	w.want(t, "removed tree")
	w.wantDirectories(t, 1+2+20*4)
}

// TestWatchExcluded: excluded directories are not watched, and changes there start no backup.
func TestWatchExcluded(t *testing.T) {
	root := t.TempDir()
	mkdir(t, filepath.Join(root, "src/node_modules/x/y"))
	mkdir(t, filepath.Join(root, "cache/deep"))
	w := watch(t, root, func(s *folderPlan) { s.Input.Exclude = []string{"node_modules/", "/cache", "*.tmp"} })
	w.wantDirectories(t, 2)
	write(t, filepath.Join(root, "src/node_modules/x/f"), "1")
	write(t, filepath.Join(root, "cache/f"), "1")
	write(t, filepath.Join(root, "src/f.tmp"), "1")
	mkdir(t, filepath.Join(root, "src/lib"))
	w.want(t, "new directory")
	w.ignores(t, "excluded", func() { mkdir(t, filepath.Join(root, "node_modules/z")) })
	write(t, filepath.Join(root, "src/lib/f"), "1")
	w.want(t, "not excluded")
}

// TestWatchFile: if the folder is a single file, the watcher notices that an editor replaces it.
func TestWatchFile(t *testing.T) {
	root := t.TempDir()
	file := filepath.Join(root, "notes")
	write(t, file, "1")
	w := watch(t, file, nil)
	write(t, file+".new", "2")
	w.w.handle(fsnotify.Event{Name: file + ".new", Op: fsnotify.Write})
	w.mu.Lock()
	if len(w.changes.pending) > 0 {
		t.Errorf("another file has caused the changes %v", w.changes.pending)
	}
	w.mu.Unlock()

	rename(t, file+".new", file)
	w.awaitPath(t, file)
	link := filepath.Join(t.TempDir(), "link")
	if err := os.Symlink(file, link); err != nil {
		t.Fatal(err)
	}
	w = watch(t, link, nil)
	write(t, file, "3")
	w.awaitPath(t, link)
}

// TestWatchRoot: a missing folder is not fatal. It is watched again after the next scan that finds it.
func TestWatchRoot(t *testing.T) {
	root := filepath.Join(t.TempDir(), "disk")
	w := watch(t, root, nil)
	if st := w.state(); st.Mode != "failed" || st.Error == "" {
		t.Errorf("got %+v", st)
	}
	for range 3 {
		mkdir(t, filepath.Join(root, "a"))
		w.w.sync()
		if st := w.state(); st.Mode != "watching" || st.Directories != 2 {
			t.Errorf("got %+v", st)
		}
		w.drain(t)
		write(t, filepath.Join(root, "a/f"), "1")
		w.want(t, "write")
		if err := os.RemoveAll(root); err != nil {
			t.Fatal(err)
		}
		w.awaitPath(t, unknownPath)
	}
}

// A deployment swaps a parent directory or a symlink, for which inotify has no event.
func TestWatchSwappedPath(t *testing.T) {
	for _, c := range []struct{ path, swap string }{
		{"site/uploads", "mv site old; mv new site"},
		{"current/uploads", "ln -sfn new current"},
		{"current/uploads/order", "ln -sfn new current"},
		{"site/uploads/order", "mv site old; mv new site"},
	} {
		dir := t.TempDir()
		testuser.Shell(t, dir, "mkdir -p {site,new}/uploads; touch {site,new}/uploads/order; ln -s site current")
		w := watch(t, filepath.Join(dir, c.path), nil)
		if w.w.checkRoot(); w.w.eventsLost.Load() {
			t.Errorf("%s: a scan was requested before the swap", c.path)
		}

		testuser.Shell(t, dir, c.swap)
		w.w.checkRoot()
		w.awaitPath(t, unknownPath)
	}
}

// TestWatchOverflow: after lost events, the folder is scanned and watched correctly.
func TestWatchOverflow(t *testing.T) {
	root := t.TempDir()
	w := watch(t, root, nil)
	events := w.daemon.Subscribe(t.Context())
	w.w.mu.Lock()
	old := w.w.fs
	w.w.mu.Unlock()
	mkdir(t, filepath.Join(root, "a"))
	w.want(t, "directory")
	w.w.eventsLost.Store(true)
	w.w.wakeup.send()
	for e := range events {
		if e.Kind == Overflow {
			break
		}
	}
	w.want(t, "overflow")
	w.w.mu.Lock()
	same := w.w.fs == old
	w.w.mu.Unlock()
	if same {
		t.Error("the names of the old watches are still trusted")
	}
	write(t, filepath.Join(root, "a/f"), "1")
	w.want(t, "write after the overflow")
}

// TestWatchMovedAndRemoved moves and removes directories faster than the watcher follows. No event is lost.
func TestWatchMovedAndRemoved(t *testing.T) {
	root := t.TempDir()
	const many = 500
	name := func(i int) string { return filepath.Join(root, fmt.Sprint(i)) }
	for i := range many {
		mkdir(t, name(i))
	}
	w := watch(t, root, nil)
	w.wantDirectories(t, many+1)
	for len(w.w.wakeup) > 0 { // the signal that watching has begun
		time.Sleep(time.Millisecond)
	}
	events := w.daemon.Subscribe(t.Context())
	for i := range many {
		rename(t, name(i), name(i)+"x")
		if err := os.Remove(name(i) + "x"); err != nil {
			t.Fatal(err)
		}
	}
	w.wantDirectories(t, 1)
	for len(events) > 0 {
		if e := <-events; e.Kind == Overflow {
			t.Fatal("the watcher reports that events were lost")
		}
	}
}

// TestWatchLimit: when the kernel has no watches left, the rest waits for the
// scan, and the user is told which setting to raise.
func TestWatchLimit(t *testing.T) {
	root := t.TempDir()
	mkdir(t, filepath.Join(root, "a/b"))
	w := watch(t, root, nil)
	w.w.watchDir = func(dir string) error {
		if filepath.Base(dir) == "b" {
			return fmt.Errorf("adding: %w", syscall.ENOSPC)
		}
		return w.w.fs.Add(dir)
	}
	w.w.sync()
	st := w.state()
	if st.Mode != "limited" || st.Directories != 2 || st.Hint.String() != limitHint {
		t.Errorf("got %+v", st)
	}
	all := []FolderStatus{{Name: "a"}, {Name: "b", Watch: st}, {Name: "c", Watch: st}, {Name: "d", Watch: st}}
	if p := watchProblem(all); len(p) != 1 || p[0].After != 0 || !strings.HasPrefix(p[0].Text, "Changes in b and 2 other folders are found once an hour: ") {
		t.Errorf("the status does not show one problem at once: %+v", p)
	}
	write(t, filepath.Join(root, "a/f"), "1")
	w.want(t, "write in what is watched")
	w.w.watchDir = nil
	w.w.sync()
	if st := w.state(); st.Mode != "watching" || st.Directories != 3 {
		t.Errorf("after the limit was raised: %+v", st)
	}
}

// TestWatchQuota: editors and other programs still get watches if the folders have too many directories.
func TestWatchQuota(t *testing.T) {
	defer func(file string) { watchLimit = file }(watchLimit)
	watchLimit = filepath.Join(t.TempDir(), "limit")
	write(t, watchLimit, "40\n")
	root := t.TempDir()
	for i := range 50 {
		mkdir(t, filepath.Join(root, fmt.Sprint(i)))
	}
	w := watch(t, root, nil)
	if st := w.state(); st.Mode != "limited" || st.Directories != 30 {
		t.Errorf("got %+v", st)
	}
	w.daemon.current.Store(&workerSet{
		machine: w.daemon.Machine(),
		jobs:    []*job{w.job},
		folders: []*folder{w.folder, {watch: WatchStatus{Directories: 20}}},
	})
	w.w.sync()
	if st := w.state(); st.Mode != "limited" || st.Directories != 10 {
		t.Errorf("next to another folder: %+v", st)
	}
}

// TestWatchSkipsShares: the folder contains an unresponsive network disk. The test starts itself again with the
// right to mount.
func TestWatchSkipsShares(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}
	root := t.TempDir()
	share, link := filepath.Join(root, "home/a share"), filepath.Join(root, "link")
	mkdir(t, share)
	mkdir(t, filepath.Join(root, "home/docs"))
	if err := os.Symlink("home", link); err != nil {
		t.Fatal(err)
	}
	testuser.HungShare(t, share)
	watch(t, link, nil).wantDirectories(t, 2)
	if st := watch(t, filepath.Join(link, "a share"), nil).state(); st.Mode != "off" {
		t.Errorf("the folder on the share: %+v", st)
	}
}

func TestWatchSkipsZFSSnapshots(t *testing.T) {
	root := t.TempDir()
	mkdir(t, filepath.Join(root, ".zfs/snapshot/monday/docs"))
	mkdir(t, filepath.Join(root, "notes/.zfs"))
	watch(t, root, nil).wantDirectories(t, 3)
}

// TestPrivatePattern: the pattern for a folder of the service matches no other folder.
func TestPrivatePattern(t *testing.T) {
	for _, rel := range []string{"a", "a b ", "[x]", "a*", `a\b`, "?", "#a", "!a", "a/b c"} {
		g := ignore.New((&config.Settings{StateDir: "/home/" + rel}).OwnExcludes("/home"))
		if !g.Match(rel, true) {
			t.Errorf("%q: not matched by %+v", rel, g)
		}
		if g.Match("q"+rel, true) || g.Match(rel+"q", true) {
			t.Errorf("%q: another one is matched", rel)
		}
	}
}

// inotify takes a path, which has a limit that directories do not have.
func TestWatchReportsLongPath(t *testing.T) {
	root := t.TempDir()
	w := watch(t, root, nil)
	top, err := os.OpenRoot(root)
	if err != nil {
		t.Fatal(err)
	}
	defer top.Close()

	name := strings.Repeat("d", 200)
	deep := name
	for len(root)+len(deep) < 4096 {
		if err := top.Mkdir(deep, 0o700); err != nil {
			t.Fatal(err)
		}
		deep += "/" + name
	}
	w.drain(t)
	if st := w.state(); st.Mode != "watching" {
		t.Errorf("with the longest path that works: %+v", st)
	}

	if err := top.Mkdir(deep, 0o700); err != nil {
		t.Fatal(err)
	}
	w.drain(t)
	for _, when := range []string{"after the event", "after a scan"} {
		if st := w.state(); st.Mode != "limited" || st.Error != tooDeepError {
			t.Errorf("%s: %+v", when, st)
		}
		w.w.sync()
	}

	if err := top.Remove(deep); err != nil {
		t.Fatal(err)
	}
	w.drain(t)
	w.w.sync()
	if st := w.state(); st.Mode != "watching" {
		t.Errorf("without the directory: %+v", st)
	}
}

// Moving a directory finds the watches below it through the index of subdirectories, which must not keep stale entries.
func TestWatchIndexFollowsMoves(t *testing.T) {
	root := t.TempDir()
	mkdir(t, filepath.Join(root, "old/a/b"))
	mkdir(t, filepath.Join(root, "older"))
	w := watch(t, root, nil)
	if err := os.Rename(filepath.Join(root, "old"), filepath.Join(root, "new")); err != nil {
		t.Fatal(err)
	}
	w.drain(t)

	w.w.mu.Lock()
	defer w.w.mu.Unlock()
	var indexed []string
	for _, dirs := range w.w.subdirs {
		for dir := range dirs {
			indexed = append(indexed, strings.TrimPrefix(dir, root))
		}
	}
	slices.Sort(indexed)
	if want := []string{"/new", "/new/a", "/new/a/b", "/older"}; !slices.Equal(indexed, want) || len(w.w.dirs) != len(want)+1 {
		t.Errorf("the index has %q for %d watches, want %q", indexed, len(w.w.dirs), want)
	}
}
