package objects

import (
	"context"
	"testing"

	"coffer/proxy/internal/index"
	"coffer/test/faulty"
	"coffer/upstream"
)

// beforeAnswer is a [background] that refuses all tasks, so that tests can count files and requests as soon as a write returns.
type beforeAnswer struct{}

func (beforeAnswer) tryGo(func()) bool { return false }
func (beforeAnswer) wait()             {}

// postponed is a [background] whose tasks run only when a test says so. A crash forgets them.
type postponed struct{ tasks []func() }

func (p *postponed) tryGo(task func()) bool {
	p.tasks = append(p.tasks, task)
	return true
}

func (*postponed) wait() {}

func (p *postponed) run() {
	tasks := p.tasks
	p.tasks = nil
	for _, task := range tasks {
		task()
	}
}

// hidingBackend lists nothing, like a backend whose listings lag.
type hidingBackend struct{ upstream.ObjectBackend }

func (hidingBackend) List(context.Context, string, string, func(upstream.Info) error) error {
	return nil
}

// settingsFile counts the file of the bucket itself.
const settingsFile = 1

func (s *testStore) expectReplaced(what string, want int) {
	s.t.Helper()
	files, err := s.index.ReplacedFiles(index.Name{Bucket: "bucket", Key: "key"})
	if err != nil || len(files) != want {
		s.t.Fatalf("%s: the index records %v, want %d files; %v", what, files, want, err)
	}
}

func TestOverwriteAnswersBeforeDeleting(t *testing.T) {
	s := newStore(t)
	s.bucket("bucket", "")
	s.must(s.put("key", []byte("old")))

	s.background = newGoroutines()
	proceed := make(chan struct{})
	s.faults.Add(faulty.Fault{Op: faulty.Delete, Until: proceed})
	for range 2 {
		_, err := s.Put(t.Context(), &Write{Bucket: "bucket", Key: "key"}, content("new"))
		s.must(err)
	}
	s.expectFiles("before the deletions", 3+settingsFile)
	close(proceed)
	s.AwaitDeletions()
	s.expectFiles("afterwards", 1+settingsFile)
	s.expectReplaced("afterwards", 0)
}

// TestReplacedFileAfterCrash hides the listings, so that only the record in the index can reveal the file.
func TestReplacedFileAfterCrash(t *testing.T) {
	for name, test := range map[string]struct {
		do    func(*testStore)
		files int
	}{
		"maintenance": {func(s *testStore) { s.must(s.retryReplaced(t.Context())) }, 1},
		"deletion":    {func(s *testStore) { s.remove("key") }, 0},
		"marker": {func(s *testStore) {
			s.must(s.SetVersioning(t.Context(), "bucket", "Suspended"))
			s.remove("key")
		}, 1},
		"loss of the new file": {func(s *testStore) {
			v := s.find("key")
			s.must(s.faults.Delete(t.Context(), v.loc.file(v.Object.FileGeneration)))
			s.must(s.retryReplaced(t.Context()))
		}, 1},
	} {
		s := newStore(t)
		s.bucket("bucket", "")
		s.background = new(postponed)
		s.must(s.put("key", []byte("old")))
		s.must(s.put("key", []byte("new")))
		s.must(s.release())

		s.open()
		s.expectReplaced(name, 1)
		s.backend = hidingBackend{s.faults}
		test.do(s)
		s.backend = s.faults
		s.expectFiles(name, test.files+settingsFile)
		s.must(s.retryReplaced(t.Context()))
		s.expectReplaced(name, 0)
	}
}
