package soak

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"time"
)

// content is the seed from which the bytes of a file or object are derived.
type content uint64

// absent stands for a file that does not exist.
const absent content = 0

// bytes returns text, which coffer does not mistake for the work of ransomware. One content in 32 has several chunks, and one in
// 256 is large enough for a multipart upload.
func (c content) bytes() []byte {
	random := rand.NewChaCha8(sha256.Sum256(fmt.Append(nil, c)))
	size := 10 + random.Uint64()%10_000
	switch {
	case c%256 == 0:
		size += 3 << 20
	case c%32 == 0:
		size *= 100
	}
	raw := make([]byte, size)
	random.Read(raw)
	return hex.AppendEncode(nil, raw)
}

// startOf returns enough of a content to tell it from the others.
func startOf(data []byte) string { return string(data[:min(len(data), 20)]) }

// version is one attempt to write or delete a file.
type version struct {
	content      content
	start        string    // the first bytes of the content
	begun        time.Time // before the attempt
	acknowledged time.Time // after its success; zero if it has failed, in which case it may still have taken effect
}

// source is the model of a folder or bucket. It records every version of each file.
type source struct {
	path string // in the backups

	mu    sync.Mutex
	files map[string][]*version
}

func newSource(path string) *source { return &source{path: path, files: make(map[string][]*version)} }

// begin records an attempt to change a file, and returns the function that records its success. Each file has only one writer.
func (s *source) begin(name string, c content) (acknowledge func()) {
	v := &version{content: c, begun: time.Now()}
	if c != absent {
		v.start = startOf(c.bytes())
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.files[name] = append(s.files[name], v)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		v.acknowledged = time.Now()
	}
}

// period is the time during which coffer has read something.
type period struct{ from, to time.Time }

// possible returns the versions that a file may have had during p.
func (s *source) possible(name string, p period) (versions []version) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, v := range slices.Backward(s.files[name]) {
		if v.begun.After(p.to) {
			continue
		}
		versions = append(versions, *v)
		if !v.acknowledged.IsZero() && !v.acknowledged.After(p.from) {
			return versions
		}
	}
	return append(versions, version{content: absent})
}

// allows reports whether a file may have had these bytes during p. They are nil if it did not exist.
func (s *source) allows(name string, data []byte, p period) bool {
	return slices.ContainsFunc(s.possible(name, p), func(v version) bool {
		if v.content == absent || data == nil {
			return v.content == absent && data == nil
		}
		return v.start == startOf(data) && bytes.Equal(v.content.bytes(), data)
	})
}

// files holds the contents of files by their relative paths.
type files map[string][]byte

func readFiles(dir string) (files, error) {
	all, root := make(files), os.DirFS(dir)
	err := fs.WalkDir(root, ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			all[name], err = fs.ReadFile(root, name)
		}
		return err
	})
	return all, err
}

// isSecret reports whether the file is one of those that the soak purges.
func isSecret(name string) bool { return strings.HasPrefix(name, "secret-") }

// fingerprint identifies all files except the secrets.
func (f files) fingerprint() string {
	sum := sha256.New()
	for _, name := range slices.Sorted(maps.Keys(f)) {
		if !isSecret(name) {
			fmt.Fprintf(sum, "%q %x\n", name, sha256.Sum256(f[name]))
		}
	}
	return string(sum.Sum(nil))
}

// compare returns an error unless each file in got, and each that it lacks, was in that state at some time during p. Secrets and
// the excused files may always be missing.
func (s *source) compare(got files, p period, excused ...string) error {
	s.mu.Lock()
	names := slices.AppendSeq(slices.Collect(maps.Keys(s.files)), maps.Keys(got))
	s.mu.Unlock()
	slices.Sort(names)

	wrong := slices.DeleteFunc(slices.Compact(names), func(name string) bool {
		mayLack := isSecret(name) || slices.Contains(excused, name)
		return mayLack && got[name] == nil || s.allows(name, got[name], p)
	})
	if len(wrong) > 0 {
		return fmt.Errorf("%d files are missing, outdated or wrong, such as %s with %d bytes", len(wrong), wrong[0], len(got[wrong[0]]))
	}
	return nil
}

// listed is a snapshot as "coffer history --json" prints it.
type listed struct {
	ID     string
	Folder string
	Name   string
	Time   time.Time
	Files  int
}

// names returns the snapshot's names. The service answers requests that wait together with one backup.
func (s listed) names() []string { return strings.Split(s.Name, ", ") }

// place is the history of one source at one target.
type place struct {
	target string
	source *source
}

// snapshot is what the soak knows about a snapshot. A purge changes its ID, so its time identifies it.
type snapshot struct {
	name        string
	read        period // when the backup may have read its files
	fingerprint string // of its first restore
}

// ledger records what coffer has promised.
type ledger struct {
	mu        sync.Mutex
	snapshots map[place]map[time.Time]*snapshot // those that have ever been listed, until they are rightly gone
	named     map[place]map[string]period       // the backups that "coffer backup --keep" has reported as saved
	forgotten map[place]map[string]bool         // names of backups that the user has tried to delete
	purged    map[string]time.Time              // when a purge reported that a secret is gone
	settled   []time.Time                       // when audits found everything backed up
}

func newLedger(places []place) *ledger {
	l := &ledger{
		snapshots: make(map[place]map[time.Time]*snapshot),
		named:     make(map[place]map[string]period),
		forgotten: make(map[place]map[string]bool),
		purged:    make(map[string]time.Time),
	}
	for _, p := range places {
		l.snapshots[p] = make(map[time.Time]*snapshot)
		l.named[p] = make(map[string]period)
		l.forgotten[p] = make(map[string]bool)
	}
	return l
}

// update runs change while it holds the ledger's lock.
func (l *ledger) update(change func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	change()
}

// forget records that the user is about to delete a named snapshot.
func (l *ledger) forget(p place, s listed) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, name := range append(s.names(), s.Name) {
		l.forgotten[p][name] = true
	}
}

// see records a listing, whose snapshots coffer owes from now on.
func (l *ledger) see(p place, listing []listed) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range listing {
		if l.snapshots[p][s.Time.UTC()] != nil {
			continue
		}

		// The service postpones busy files, so all that is certain is that a snapshot is no older than the last audit before it.
		read := period{to: time.Now()}
		for _, settled := range l.settled {
			if settled.Before(s.Time) {
				read.from = settled
			}
		}
		l.snapshots[p][s.Time.UTC()] = &snapshot{name: s.Name, read: read}
	}
}

// missing compares a listing with what coffer owes. It counts the snapshots that have expired or that the user has deleted since
// the last call, and describes those that are lost. No backup may have been acknowledged or listed since the listing began.
func (l *ledger) missing(p place, listing []listed) (expired, deleted int, lost []string) {
	l.mu.Lock()
	defer l.mu.Unlock()

	var newest time.Time
	times, names := make(map[time.Time]bool), make(map[string]bool)
	for _, s := range listing {
		times[s.Time.UTC()] = true
		for _, name := range s.names() {
			names[name] = true
		}
		if s.Time.After(newest) {
			newest = s.Time
		}
	}

	for made, s := range l.snapshots[p] {
		switch {
		case times[made]:
		case s.name == "" && newest.Sub(made) > keepWithin:
			delete(l.snapshots[p], made)
			expired++
		case l.forgotten[p][s.name]:
			delete(l.snapshots[p], made)
			deleted++
		default:
			lost = append(lost, made.Format(time.RFC3339Nano))
		}
	}
	for name := range l.named[p] {
		if !names[name] && !l.forgotten[p][name] {
			lost = append(lost, name)
		}
	}
	return expired, deleted, lost
}

// verify returns an error unless got is what a restore of s that started at the given time should have written. unsaved
// lists the files that it has reported as never saved, which excuses them unless the backup has reported success.
func (l *ledger) verify(p place, s listed, got files, unsaved []string, started time.Time) error {
	l.see(p, []listed{s})
	l.mu.Lock()
	defer l.mu.Unlock()

	for name := range got {
		if purged, ok := l.purged[name]; ok && purged.Before(started) {
			return fmt.Errorf("it has %s, which was purged", name)
		}
	}
	if unsaved == nil && len(got) != s.Files {
		return fmt.Errorf("it has %d files, but the history says %d", len(got), s.Files)
	}

	known := l.snapshots[p][s.Time.UTC()]
	if known.fingerprint == "" {
		known.fingerprint = got.fingerprint()
	} else if known.fingerprint != got.fingerprint() {
		return fmt.Errorf("its %d files differ from those of an earlier restore", len(got))
	}

	err := p.source.compare(got, known.read, unsaved...)
	for _, name := range s.names() {
		if command, ok := l.named[p][name]; ok && err == nil {
			err = p.source.compare(got, command)
		}
	}
	return err
}
