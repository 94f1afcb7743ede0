// Package reread chooses the files that a backup reads again, although their metadata has not changed.
//
// Each file has a fixed point on a circle. Each file system of a source has a position on this circle, and each scan
// moves it on and reads the files that it passes. A full turn is a round. The positions are kept in one small file for
// each source and repository. If this file is lost, the rounds begin again.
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

// The limits. docs/OPERATIONS.md states them for users.
const (
	day   = 24 * time.Hour
	Month = 30 * day  // the round of a file system without a real change time
	Year  = 365 * day // the round of other file systems

	minBytesPerScan = 16 << 20 // bytes, on a file system without a real change time
	maxBytesPerDay  = 10 << 30 // bytes; also the limit for one scan

	maxFound = 10_000 // differences that a state remembers
	maxStops = 2      // unfinished scans in a row, after which the next scan leaves the rounds alone
)

// Round describes the rereading of one file system.
type Round struct {
	Weak     bool          `json:"weak"`     // the file system has no real change time
	Bytes    int64         `json:"bytes"`    // size of its files in the last scan
	Scanned  time.Time     `json:"scanned"`  // when this scan began
	Position float64       `json:"position"` // from 0 to 1
	Length   time.Duration `json:"length"`   // the longest time for a round, if scans stay as frequent as they are
}

// advance moves the position on the circle for a scan that begins now, and updates Length. It returns the share of the
// circle that it has passed, from 0 to 1. The scan reads the files in this part again.
func (r *Round) advance(now time.Time) (share float64) {
	period := Year
	if r.Weak {
		period = Month
	}

	// The limit of bytes may make a round longer than its period. One scan reads at most the bytes of one day, so a
	// longer pause between scans stretches the round, too. The cap of 100 years keeps the duration from overflowing.
	elapsed := max(now.Sub(r.Scanned), 0)
	pause := max(elapsed, day)
	shortestRound := float64(r.Bytes) / maxBytesPerDay * float64(pause)
	r.Length = max(period, time.Duration(min(shortestRound, float64(100*Year))))
	r.Scanned = now
	if r.Bytes == 0 {
		return 0
	}

	// The scan passes the part of the circle that belongs to the time since the last scan.
	share = float64(elapsed) / max(float64(period), shortestRound)
	if r.Weak {
		share = max(share, minBytesPerScan/float64(r.Bytes))
	}
	share = min(share, 1)
	r.Position = math.Mod(r.Position+share, 1)
	return share
}

// postpone replaces advance in a scan that pauses the rounds. The position stays, and the round gets longer by the time
// since the last scan. Later scans do not make up for this time, because each interruption would then make the next
// attempt larger.
func (r *Round) postpone(now time.Time) {
	if !r.Scanned.IsZero() {
		r.Length += max(now.Sub(r.Scanned), 0)
	}
	r.Scanned = now
}

// State is what the backups of a source to one repository remember. Its paths are absolute.
type State struct {
	Scanned time.Time            `json:"scanned"` // when the last finished scan began
	Backup  time.Time            `json:"backup"`  // order of the snapshot that contains the result of this scan
	Rounds  map[string]Round     `json:"rounds"`  // by the top directory of each file system
	Found   map[string]time.Time `json:"found"`   // files that differed, and when this was recorded

	// Unsaved contains the files of Found whose scan has not finished. The next scan reads them.
	Unsaved map[string]bool `json:"unsaved,omitempty"`

	// Stops counts the scans in a row that read files again, and did not finish. One stop is common, because the
	// service moves a backup that takes some seconds to its place for long backups.
	Stops int `json:"stops,omitempty"`
}

// pausesRounds reports whether so many scans in a row did not finish that the rounds choose no file in the next scan.
// So rereading cannot keep a backup from finishing.
func (s *State) pausesRounds() bool { return s.Stops >= maxStops }

// States returns the states in the folder of a source, by their repository. After an error, it returns the others.
func States(dir string) (map[string]State, error) {
	files, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}

	states := make(map[string]State)
	for _, file := range files {
		if filepath.Ext(file.Name()) == unfinished {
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

// unfinished is the extension of a state that is being written.
const unfinished = ".new"

// Options describe the [Plan] of one backup.
type Options struct {
	Dir          string    // contains the states of this source for all repositories; empty: there are no rounds
	Repository   string    // name of the state in Dir
	All          bool      // read all files
	Now          time.Time // when the backup began
	LastComplete time.Time // order of the last complete snapshot that the repository has; zero: none
}

// Plan decides which files one backup reads again. It is safe for concurrent use.
type Plan struct {
	options  Options
	last     State
	suspects map[string]bool // files with a known difference that this repository may lack

	mu      sync.Mutex
	volumes map[string]*Volume
	found   []string
}

// NewPlan returns the plan for a backup. The plan is usable after an error, too.
func NewPlan(o Options) (*Plan, error) {
	p := &Plan{options: o, suspects: make(map[string]bool), volumes: make(map[string]*Volume)}
	if o.Dir == "" {
		return p, nil
	}

	states, err := States(o.Dir)
	p.last = states[o.Repository]
	maps.Copy(p.suspects, p.last.Unsaved)

	// If the result of the last scan is gone, the repository may lack each known difference, also one of its own. The
	// user may have deleted that backup, or plugged in an older copy of the disk.
	if o.LastComplete.Before(p.last.Backup) {
		p.last.Scanned = time.Time{}
	} else {
		delete(states, o.Repository)
	}

	// Read each file in which a backup has found a difference since the last scan for this repository.
	for _, state := range states {
		for path, recorded := range state.Found {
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

// Volume begins the scan of a file system. top is its highest directory in the source. weak says that it has no real
// change time. A nil Plan returns a nil Volume, which chooses no file.
func (p *Plan) Volume(top string, weak bool) *Volume {
	if p == nil {
		return nil
	}

	top = asText(top)
	v := &Volume{plan: p, round: p.last.Rounds[top]}
	v.round.Weak = weak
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
		// The sum stops at the largest number, instead of overflowing.
		v.bytes = min(v.bytes, math.MaxInt64-size) + size
	}
}

// Due reports whether the scan must read an unchanged file. It must if the options ask for all files, if the file has a
// known difference that this repository may lack, or if the round passes it now. The id determines its place in the
// round.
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

// pointOnCircle returns a number from 0 to 1. Simpler hashes would give similar names similar numbers.
func pointOnCircle(id string) float64 {
	sum := sha256.Sum256([]byte(id))

	// A float64 holds 53 bits exactly.
	return float64(binary.BigEndian.Uint64(sum[:])>>11) / (1 << 53)
}

// Differs records that a file had another content than in the last backup.
func (p *Plan) Differs(path string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.found = append(p.found, path)
}

// Save records the result of the backup, which has ended at the time now. backup is the order of its snapshot, or zero
// if it has not finished. Only a finished backup moves the rounds on.
func (p *Plan) Save(backup, now time.Time) error {
	if p.options.Dir == "" {
		return nil
	}

	data, err := json.Marshal(p.nextState(backup, now))
	if err != nil {
		return fmt.Errorf("encoding the state of rereading: %w", err)
	}
	if err := os.MkdirAll(p.options.Dir, 0o700); err != nil {
		return err
	}

	// The file is not synced, because each scan writes it, and its loss only restarts the rounds.
	path := filepath.Join(p.options.Dir, p.options.Repository)
	if err := os.WriteFile(path+unfinished, data, 0o600); err != nil {
		return err
	}
	return os.Rename(path+unfinished, path)
}

// nextState returns the state after the backup.
func (p *Plan) nextState(backup, now time.Time) State {
	p.mu.Lock()
	defer p.mu.Unlock()

	// Forget the file systems that no scan has seen for a year.
	state := State{Rounds: make(map[string]Round), Found: make(map[string]time.Time)}
	maps.Copy(state.Rounds, p.last.Rounds)
	maps.DeleteFunc(state.Rounds, func(_ string, r Round) bool { return now.Sub(r.Scanned) > Year })

	// The new differences come first. Those of the last year fill the remaining room.
	for _, path := range p.found[:min(len(p.found), maxFound)] {
		state.Found[asText(path)] = now
	}
	for path, recorded := range p.last.Found {
		_, again := state.Found[path]
		if !again && len(state.Found) < maxFound && now.Sub(recorded) < Year {
			state.Found[path] = recorded
		}
	}

	// After an interruption, the positions stay. Stops counts it only if the rounds have chosen a file.
	if backup.IsZero() {
		state.Scanned = p.last.Scanned
		state.Backup = p.last.Backup
		state.Unsaved = p.unsaved(state.Found)
		state.Stops = p.last.Stops
		if slices.ContainsFunc(slices.Collect(maps.Values(p.volumes)), func(v *Volume) bool { return v.rereads }) {
			state.Stops++
		}
		return state
	}

	state.Scanned = p.options.Now
	state.Backup = backup
	for top, v := range p.volumes {
		v.round.Bytes = v.bytes
		if v.bytes > 0 {
			// A step of no time computes the length for the new size.
			resized := v.round
			resized.advance(p.options.Now)
			v.round.Length = max(v.round.Length, resized.Length)
			state.Rounds[top] = v.round
		}
	}
	return state
}

// unsaved returns the files of found that no finished scan has saved. The caller holds mu.
func (p *Plan) unsaved(found map[string]time.Time) map[string]bool {
	unsaved := make(map[string]bool)

	// A file is unsaved if this scan had to read it, or has recorded it.
	for path, recorded := range found {
		if p.suspects[path] || !recorded.Equal(p.last.Found[path]) {
			unsaved[path] = true
		}
	}
	return unsaved
}
