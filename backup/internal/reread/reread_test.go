package reread

import (
	"fmt"
	"testing"
	"time"

	"coffer/test/need"
)

const files = 500

// source is a file system whose files have equal sizes.
type source struct {
	*testing.T
	dir     string
	now     time.Time
	bytes   int64
	noCtime bool

	newest map[string]time.Time // order of the newest snapshot, by repository
}

func newSource(t *testing.T, bytes int64, weak bool) *source {
	now := time.Unix(1_700_000_000, 0)
	return &source{T: t, dir: t.TempDir(), now: now, bytes: bytes, noCtime: weak, newest: make(map[string]time.Time)}
}

// start returns the plan of a scan after a pause, and the files that it reads again.
func (s *source) start(repository string, pause time.Duration) (p *Plan, due []string) {
	s.now = s.now.Add(pause)
	p, err := NewPlan(Options{Dir: s.dir, Repository: repository, Now: s.now, LastComplete: s.newest[repository]})
	if err != nil {
		s.Fatal(err)
	}

	v := p.Volume("/", s.noCtime)
	for i := range files {
		v.Count(s.bytes / files)
		if name := fmt.Sprint("/", i); v.Due(name, name) {
			due = append(due, name)
		}
	}
	return p, due
}

func (s *source) end(p *Plan, finished bool) {
	var backup time.Time
	if finished {
		backup = s.now
		s.newest[p.options.Repository] = backup
	}
	if err := p.Save(backup, s.now); err != nil {
		s.Fatal(err)
	}
}

func (s *source) scan(repository string, pause time.Duration) []string {
	p, due := s.start(repository, pause)
	s.end(p, true)
	return due
}

func TestRoundReadsEachFileOnce(t *testing.T) {
	need.Slow(t)
	for name, c := range map[string]struct {
		bytes  int64
		weak   bool
		pause  time.Duration
		scans  int
		length time.Duration
	}{
		"small share":       {bytes: 16 << 20, weak: true, pause: time.Second, scans: 1, length: Month},
		"frequent scans":    {bytes: 1600 << 20, weak: true, pause: time.Second, scans: 100, length: Month},
		"share":             {bytes: 100 << 30, weak: true, pause: 12 * time.Hour, scans: 60, length: Month},
		"large share":       {bytes: 1000 << 30, weak: true, pause: day, scans: 100, length: 100 * day},
		"rare scans":        {bytes: 1000 << 30, weak: true, pause: 7 * day, scans: 100, length: 700 * day},
		"real change times": {bytes: 1 << 30, pause: 5 * day, scans: 73, length: Year},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSource(t, c.bytes, c.weak)
			s.scan("disk", 0)
			reads := make(map[string]int)
			for range c.scans {
				for _, file := range s.scan("disk", c.pause) {
					reads[file]++
				}
			}
			for i := range files {
				if n := reads[fmt.Sprint("/", i)]; n != 1 {
					t.Fatalf("file %d was read %d times", i, n)
				}
			}

			states, err := States(s.dir)
			if got := states["disk"].Rounds["/"].Length; err != nil || got.Round(day) != c.length {
				t.Errorf("a round takes %v, want %v; error %v", got, c.length, err)
			}
		})
	}
}

// Otherwise, the next backup to the other target would be the newest one, and have the old content.
func TestDifferenceReachesOtherTargets(t *testing.T) {
	s := newSource(t, 1<<20, false)
	s.scan("disk", 0)
	s.scan("cloud", 0)

	p, _ := s.start("disk", time.Second)
	p.RecordChange("/7")
	s.end(p, true)
	for _, want := range []string{"[/7]", "[]"} {
		if got := fmt.Sprint(s.scan("cloud", time.Second)); got != want {
			t.Errorf("the backup reads %s, want %s", got, want)
		}
	}
}

// Otherwise, the next backup would take the old content from the backup before.
func TestDifferenceOutlastsItsBackup(t *testing.T) {
	s := newSource(t, 1<<20, false)
	s.scan("disk", 0)
	first := s.now
	p, _ := s.start("disk", time.Second)
	p.RecordChange("/7")
	s.end(p, true)

	// The backup with the difference is gone. The next one stops, and leaves a checkpoint.
	s.newest["disk"] = first
	p, _ = s.start("disk", time.Second)
	s.end(p, false)
	s.newest["disk"] = s.now

	for _, want := range []string{"[/7]", "[]"} {
		if got := fmt.Sprint(s.scan("disk", time.Second)); got != want {
			t.Errorf("the backup reads %s, want %s", got, want)
		}
	}
}

func TestStoppedBackupFinishesWithoutRereading(t *testing.T) {
	s := newSource(t, 1<<20, true)
	s.scan("disk", 0)
	for range maxInterruptions {
		p, _ := s.start("disk", time.Hour)
		s.end(p, false)
	}

	for _, want := range []int{0, files} {
		if got := len(s.scan("disk", time.Hour)); got != want {
			t.Errorf("the backup reads %d files, want %d", got, want)
		}
	}
}

// The service stops each backup that takes some seconds, if other folders are waiting, and then continues it.
func TestRoundSurvivesInterruptions(t *testing.T) {
	s := newSource(t, 100<<30, true)
	s.scan("disk", 0)

	reads := 0
	for range 30 {
		p, _ := s.start("disk", day)
		s.end(p, false)
		reads += len(s.scan("disk", 0))
	}
	if reads != files {
		t.Errorf("a month has read %d files, want %d", reads, files)
	}
}

// A laptop was off for a week, and never runs long enough to catch up.
func TestRoundContinuesWithSmallSteps(t *testing.T) {
	s := newSource(t, 100<<30, true)
	s.scan("disk", 0)
	s.now = s.now.Add(7 * day)

	reads := 0
	for range 48 {
		p, due := s.start("disk", time.Hour)
		finished := len(due) < 10
		s.end(p, finished)
		if finished {
			reads += len(due)
		}
	}
	if reads == 0 {
		t.Error("the round has not moved in two days")
	}
}

func TestDifferenceOutlastsFailedBackup(t *testing.T) {
	s := newSource(t, 1<<20, false)
	s.scan("disk", 0)
	p, _ := s.start("disk", time.Second)
	p.RecordChange("/7")
	s.end(p, false)
	p, _ = s.start("disk", time.Second)
	s.end(p, false)

	for _, want := range []string{"[/7]", "[]"} {
		if got := fmt.Sprint(s.scan("disk", time.Second)); got != want {
			t.Errorf("the backup reads %s, want %s", got, want)
		}
	}
}
