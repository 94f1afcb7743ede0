// Package reread schedules files to be reread even though their metadata is unchanged, so that backups eventually
// catch silent changes to their content.
//
// Each file hashes to a fixed point on a circle, and each file system of a source has a cursor on that circle. A scan
// advances the cursor and rereads the files that it passes. One full revolution is called a round. The cursors are
// kept in a small state file per source and repository; losing it merely restarts the rounds.
package reread

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"
)

// Limits on rereading.
const (
	day   = 24 * time.Hour
	Month = 30 * day  // the round of a file system without a real change time
	Year  = 365 * day // the round of other file systems

	minBytesPerScan = 16 << 20 // bytes, on a file system without a real change time
	maxBytesPerDay  = 10 << 30 // bytes; also the limit for one scan

	maxChanged       = 10_000 // differences that a state remembers
	maxInterruptions = 2      // unfinished scans in a row, after which the next scan leaves the rounds alone
)

// Round describes the rereading of one file system.
type Round struct {
	NoCtime  bool          `json:"weak"`     // the file system has no real change time
	Bytes    int64         `json:"bytes"`    // size of its files in the last scan
	Scanned  time.Time     `json:"scanned"`  // when this scan started
	Position float64       `json:"position"` // from 0 to 1
	Length   time.Duration `json:"length"`   // the longest time for a round, if scans stay as frequent as they are
}

// advance returns the fraction of unchanged files that a scan should read again, and moves the schedule past those
// files. It also updates the estimate of how long it takes to get through all files.
func (r *Round) advance(now time.Time) (share float64) {
	period := Year
	if r.NoCtime {
		period = Month
	}

	// The byte limit may stretch a round beyond its period, as may long pauses between scans, since one scan reads at
	// most a day's allowance. The 100-year cap prevents overflow.
	elapsed := max(now.Sub(r.Scanned), 0)
	pause := max(elapsed, day)
	shortestRound := float64(r.Bytes) / maxBytesPerDay * float64(pause)
	r.Length = max(period, time.Duration(min(shortestRound, float64(100*Year))))
	r.Scanned = now
	if r.Bytes == 0 {
		return 0
	}

	// Advance in proportion to the time since the last scan.
	share = float64(elapsed) / max(float64(period), shortestRound)
	if r.NoCtime {
		share = max(share, minBytesPerScan/float64(r.Bytes))
	}
	share = min(share, 1)
	r.Position = math.Mod(r.Position+share, 1)
	return share
}

// postpone delays the schedule for rereading unchanged files by the time since the last scan. Later scans do not catch
// up, because each interrupted scan would then leave more work for the next.
func (r *Round) postpone(now time.Time) {
	if !r.Scanned.IsZero() {
		r.Length += max(now.Sub(r.Scanned), 0)
	}
	r.Scanned = now
}

// State is the persistent rereading state for one source and repository. Its paths are absolute.
type State struct {
	Scanned time.Time            `json:"scanned"` // when the last finished scan started
	Order   time.Time            `json:"backup"`  // order of the snapshot that contains the result of this scan
	Rounds  map[string]Round     `json:"rounds"`  // by the top directory of each file system
	Changed map[string]time.Time `json:"found"`   // files that differed, and when this was recorded

	// Unsaved contains the files of Changed whose scan has not finished. The next scan reads them.
	Unsaved map[string]bool `json:"unsaved,omitempty"`

	// Interruptions counts consecutive scans that reread files and did not finish. A single stop is normal, because the
	// service reschedules any backup that takes more than a few seconds as a long one.
	Interruptions int `json:"stops,omitempty"`
}

// pausesRounds reports whether so many consecutive scans were interrupted that the next one should skip scheduled
// rereads. This ensures that rereading cannot keep a backup from finishing.
func (s *State) pausesRounds() bool { return s.Interruptions >= maxInterruptions }

// States loads one source's state files from dir and returns them keyed by repository. On error, it still returns the
// states that could be read.
func States(dir string) (map[string]State, error) {
	files, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}

	states := make(map[string]State)
	for _, file := range files {
		if filepath.Ext(file.Name()) == tempSuffix {
			continue
		}
		state, loadErr := load(filepath.Join(dir, file.Name()))
		if loadErr != nil {
			err = errors.Join(err, loadErr)
			continue
		}
		states[file.Name()] = state
	}
	return states, err
}

func load(path string) (state State, err error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return state, err
	}
	if err := json.Unmarshal(data, &state); err != nil {
		return state, fmt.Errorf("reading %s: %w", path, err)
	}
	return state, nil
}

// tempSuffix is the extension of a state that is being written.
const tempSuffix = ".new"

// Options describe the [Plan] of one backup.
type Options struct {
	Dir          string    // contains the states of this source for all repositories; empty: there are no rounds
	Repository   string    // name of the state in Dir
	All          bool      // read all files
	Now          time.Time // when the backup started
	LastComplete time.Time // order of the last complete snapshot that the repository has; zero: none
}

// Plan decides which files one backup reads again. It is safe for concurrent use.
type Plan struct {
	options  Options
	last     State
	suspects map[string]bool // files with a known difference that this repository may lack

	mu      sync.Mutex
	volumes map[string]*Volume
	changed []string
}

// NewPlan returns a Plan that decides which seemingly unchanged files a backup rereads. The Plan is usable even if
// NewPlan also returns an error.
func NewPlan(o Options) (*Plan, error) {
	p := &Plan{options: o, suspects: make(map[string]bool), volumes: make(map[string]*Volume)}
	if o.Dir == "" {
		return p, nil
	}

	states, err := States(o.Dir)
	p.last = states[o.Repository]
	maps.Copy(p.suspects, p.last.Unsaved)

	// If the last scan's snapshot is gone, because it was deleted or this is an older copy of the disk, the
	// repository may be missing any known silent change, including those found by its own backups.
	if o.LastComplete.Before(p.last.Order) {
		p.last.Scanned = time.Time{}
	} else {
		delete(states, o.Repository)
	}

	// Reread every file that any backup has found silently changed since this repository's last scan.
	for _, state := range states {
		for path, recorded := range state.Changed {
			if !recorded.Before(p.last.Scanned) {
				p.suspects[path] = true
			}
		}
	}
	return p, err
}

// asText returns a path as JSON stores it: each byte that is not UTF-8 becomes U+FFFD.
func asText(path string) string { return string([]rune(path)) }

// Volume is the part of a [Plan] for one file system. Only one goroutine may use it.
type Volume struct {
	plan        *Plan
	round       Round
	from, share float64 // start and length of the part of the circle that this scan passes
	bytes       int64   // size of the files counted so far
	rereads     bool    // the round has chosen a file in this scan
}

// Volume returns the schedule for rereading unchanged files on one file system. The string is the file system's topmost
// directory within the source. The caller sets noCtime if the file system has no reliable ctime. A nil Plan returns a nil
// Volume, which selects no files.
func (p *Plan) Volume(top string, noCtime bool) *Volume {
	if p == nil {
		return nil
	}

	top = asText(top)
	v := &Volume{plan: p, round: p.last.Rounds[top]}
	v.round.NoCtime = noCtime
	v.from = v.round.Position
	if p.last.pausesRounds() {
		v.round.postpone(p.options.Now)
	} else {
		v.share = v.round.advance(p.options.Now)
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	p.volumes[top] = v
	return v
}

// Count adds a file to the size of the volume. Call it for each file, changed or not.
func (v *Volume) Count(size int64) {
	if v != nil {
		// Saturate instead of overflowing.
		v.bytes = min(v.bytes, math.MaxInt64-size) + size
	}
}

// Due reports whether a file must be read again although its metadata is unchanged. Every file is due periodically, at
// a time derived from a hash of id. A file is also due if an earlier backup saw new content that this repository may
// lack. With [Options.All], all files are due.
func (v *Volume) Due(path, id string) bool {
	if v == nil {
		return false
	}
	suspect := len(v.plan.suspects) > 0 && v.plan.suspects[asText(path)]
	if suspect || v.plan.options.All {
		return true
	}

	// The file is due if its point is on the part of the circle that this scan passes. That part may wrap around at 1.
	distance := pointOnCircle(id) - v.from
	if distance < 0 {
		distance++
	}
	if distance >= v.share {
		return false
	}

	v.plan.mu.Lock()
	defer v.plan.mu.Unlock()
	v.rereads = true
	return true
}

// pointOnCircle hashes id to a number in [0, 1). It uses SHA-256 because simpler hashes would cluster similar names.
func pointOnCircle(id string) float64 {
	sum := sha256.Sum256([]byte(id))

	// A float64 holds 53 bits exactly.
	return float64(binary.BigEndian.Uint64(sum[:])>>11) / (1 << 53)
}

// RecordChange records that a reread file's content differed from the last snapshot.
func (p *Plan) RecordChange(path string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.changed = append(p.changed, path)
}

// Save writes the schedule for rereading files to disk after a backup. The first argument is the new snapshot's
// timestamp, as returned by its Order method. Pass zero if the backup did not finish, so that the same files stay due.
func (p *Plan) Save(backup, now time.Time) error {
	if p.options.Dir == "" {
		return nil
	}

	data, err := json.Marshal(p.nextState(backup, now))
	if err != nil {
		return fmt.Errorf("encoding the reread state: %w", err)
	}
	if err := os.MkdirAll(p.options.Dir, 0o700); err != nil {
		return err
	}

	// The file is not synced, because each scan writes it, and its loss only restarts the rounds.
	path := filepath.Join(p.options.Dir, p.options.Repository)
	if err := os.WriteFile(path+tempSuffix, data, 0o600); err != nil {
		return err
	}
	return os.Rename(path+tempSuffix, path)
}

// nextState returns the state that [Plan.Save] writes after a backup. A zero backup time means that the backup was
// interrupted.
func (p *Plan) nextState(backup, now time.Time) State {
	p.mu.Lock()
	defer p.mu.Unlock()

	// Forget the file systems that no scan has seen for a year.
	state := State{Rounds: make(map[string]Round), Changed: make(map[string]time.Time)}
	maps.Copy(state.Rounds, p.last.Rounds)
	maps.DeleteFunc(state.Rounds, func(_ string, r Round) bool { return now.Sub(r.Scanned) > Year })

	// The new differences come first. Those of the last year fill the remaining room.
	for _, path := range p.changed[:min(len(p.changed), maxChanged)] {
		state.Changed[asText(path)] = now
	}
	for path, recorded := range p.last.Changed {
		_, again := state.Changed[path]
		if !again && len(state.Changed) < maxChanged && now.Sub(recorded) < Year {
			state.Changed[path] = recorded
		}
	}

	// An interrupted backup leaves the cursors alone, and counts towards Interruptions only if a reread was scheduled.
	if backup.IsZero() {
		state.Scanned = p.last.Scanned
		state.Order = p.last.Order
		state.Unsaved = p.unsaved(state.Changed)
		state.Interruptions = p.last.Interruptions
		if slices.ContainsFunc(slices.Collect(maps.Values(p.volumes)), func(v *Volume) bool { return v.rereads }) {
			state.Interruptions++
		}
		return state
	}

	state.Scanned = p.options.Now
	state.Order = backup
	for top, v := range p.volumes {
		v.round.Bytes = v.bytes
		if v.bytes > 0 {
			// Advancing by zero time recomputes the length for the new size.
			resized := v.round
			resized.advance(p.options.Now)
			v.round.Length = max(v.round.Length, resized.Length)
			state.Rounds[top] = v.round
		}
	}
	return state
}

// unsaved returns those of the given files whose new content is not in a finished backup yet. The map lists files whose
// content changed while their metadata did not. The caller holds p.mu.
func (p *Plan) unsaved(found map[string]time.Time) map[string]bool {
	unsaved := make(map[string]bool)

	// A file is unsaved if this scan had to read it, or has recorded it.
	for path, recorded := range found {
		if p.suspects[path] || !recorded.Equal(p.last.Changed[path]) {
			unsaved[path] = true
		}
	}
	return unsaved
}
