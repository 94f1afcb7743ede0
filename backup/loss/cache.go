package loss

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"coffer/backup/internal/store"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
)

// Cache contains a state for each source of a machine, for all its targets together. The state has the list of gone
// files. It also repeats what the snapshots say about the last backup and the last loss, so that a backup need not
// list the other targets.
//
// The files may be lost at any time. Then only the sum of the last small backups is forgotten, and the notes of
// [Cache.BeginRestore]. The zero value keeps the states in memory. A Cache is safe for concurrent use.
type Cache struct {
	Dir string // private folder; it is created if necessary

	mu      sync.Mutex
	unsaved map[string]sourceState // by source: states that are not in a file, for example because the disk is full
}

// sourceState is what a machine remembers about a source. Its times are those of [snapshot.Snapshot.Order].
type sourceState struct {
	History string        `cbor:"1,keyasint"` // of the machine; the state of another history does not count
	Last    *summary      `cbor:"2,keyasint"` // nil: the machine has made no backup since the state began
	Loss    snapshot.Loss `cbor:"3,keyasint"`
	Dir     string        `cbor:"4,keyasint"` // contains all lost files; "": unknown
	Ahead   time.Duration `cbor:"5,keyasint"` // how far the order is ahead of the clock
	Pinned  time.Time     `cbor:"6,keyasint"` // the last complete backup that has set a pin
	List    list          `cbor:"7,keyasint"`
}

// absorb updates state with the newest pin and the newest loss in all, which are snapshots of its source.
func (state *sourceState) absorb(all []*snapshot.Snapshot) {
	for _, s := range all {
		if !s.Pin.IsZero() && !s.Incomplete && s.Order().After(state.Pinned) {
			state.Pinned = s.Order()
		}
	}

	loss, in := snapshot.LastLoss(all)
	if loss.To.After(state.Loss.To) {
		state.Loss = loss

		// A snapshot does not store the directory of its loss.
		state.Dir = ""
		state.Ahead = in.Order().Sub(in.Time)
	}
	state.includeEarlier(all)
}

// includeEarlier widens an open loss of absent files. It includes each loss in all that was never closed, and whose To
// is between From and To of this loss. A new machine may have opened its loss before it saw the target at which the old
// machine had reported ransomware.
func (state *sourceState) includeEarlier(all []*snapshot.Snapshot) {
	if !state.Loss.Open() || !state.Loss.Absent {
		return
	}

	from := state.Loss.From
	for _, s := range all {
		endsInside := s.Loss.To.After(from) && s.Loss.To.Before(state.Loss.To)
		closes := func(o *snapshot.Snapshot) bool { return o.ClosesLoss() && o.Loss.From.Equal(s.Loss.From) }
		if !s.Loss.Open() || !endsInside || slices.ContainsFunc(all, closes) {
			continue
		}

		state.Loss.Garbled = state.Loss.Garbled || s.Loss.Garbled
		if s.Loss.From.Before(state.Loss.From) {
			state.Loss.From = s.Loss.From
		}
	}
}

// merge returns state with the newer parts of other. Backups to several targets may run at the same time.
func (state sourceState) merge(other sourceState) sourceState {
	if other.Last != nil && (state.Last == nil || other.Last.Order.After(state.Last.Order)) {
		state.Last = other.Last
		state.List = other.List
	}
	if other.Loss.To.After(state.Loss.To) {
		state.Loss = other.Loss
		state.Dir = other.Dir
	}
	if other.Pinned.After(state.Pinned) {
		state.Pinned = other.Pinned
	}
	return state
}

func (state sourceState) notice(source string) Notice {
	return Notice{Loss: state.Loss, Source: source, Dir: state.Dir, Ahead: state.Ahead}
}

// summary describes the newest complete backup at any target. It has no settings, because they contain secrets.
type summary struct {
	Order time.Time `cbor:"1,keyasint"`
	Key   Key       `cbor:"2,keyasint"`
	Root  []byte    `cbor:"3,keyasint"` // a leaf with one entry
	Files int64     `cbor:"4,keyasint"`
}

func summaryOf(s Side) *summary {
	return &summary{Order: s.Order().UTC(), Key: s.Key, Root: tree.One(&s.Root), Files: s.Stats.Files}
}

// snapshot returns a stand-in for the backup that s describes, or nil if s is nil or damaged.
func (s *summary) snapshot(history string) *snapshot.Snapshot {
	if s == nil {
		return nil
	}
	root, _, err := tree.Decode(s.Root)
	if err != nil || len(root) != 1 {
		return nil
	}

	standIn := &snapshot.Snapshot{Time: s.Order, History: history, Root: root[0]}
	standIn.Stats.Files = s.Files
	return standIn
}

// Notice returns the last loss of a source. history is the one of this machine. If the source has no state, Notice
// calls known for the snapshots of the source at all targets.
func (c *Cache) Notice(history, source string, known func() []*snapshot.Snapshot) Notice {
	state, ok := c.load(history, source)
	if ok {
		return state.notice(source)
	}

	// known runs without the lock, so a backup may store a state meanwhile. The merge keeps its newer parts.
	state.absorb(known())
	c.mu.Lock()
	defer c.mu.Unlock()
	current, _, _ := c.read(history, source)
	state = current.merge(state)
	c.remember(source, state)
	return state.notice(source)
}

// Pins returns a pin for the open loss of a source, and for the last backups that had the files in its list. now is the
// time of the clock.
func (c *Cache) Pins(history, source string, now time.Time) (pins []snapshot.Pin) {
	state, _ := c.load(history, source)
	if state.Loss.Open() {
		pins = append(pins, snapshot.Pin{Source: source, From: state.Loss.From, To: state.Loss.To})
	}

	// The times in the list are orders, which may be ahead of the clock.
	for _, i := range state.List {
		pin := snapshot.Pin{Source: source, From: i.Had, To: i.Had}
		if !i.expired(now.Add(state.Ahead)) && !slices.Contains(pins, pin) {
			pins = append(pins, pin)
		}
	}
	return pins
}

// load returns the state of a source. If there is none, or if it is damaged, it returns an empty state and false.
func (c *Cache) load(history, source string) (sourceState, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	state, _, ok := c.read(history, source)
	return state, ok
}

// read is like load, and also returns the content of the file. The caller holds mu.
func (c *Cache) read(history, source string) (state sourceState, raw []byte, ok bool) {
	var saved sourceState
	inFile := false
	if c.Dir != "" {
		raw, _ = os.ReadFile(c.file(source))
		inFile = store.Decoding.Unmarshal(raw, &saved) == nil && saved.History == history
	}

	// An unsaved state is merged with the file, which another process may have written since.
	state, inMemory := c.unsaved[source]
	switch {
	case inMemory && state.History == history:
		state.List = slices.Clone(state.List)
		if inFile {
			state = saved.merge(state)
		}
		return state, raw, true
	case inFile:
		return saved, raw, true
	}
	return sourceState{History: history}, nil, false
}

// remember keeps a state in memory. The caller holds mu.
func (c *Cache) remember(source string, state sourceState) {
	if c.unsaved == nil {
		c.unsaved = make(map[string]sourceState)
	}
	c.unsaved[source] = state
}

// update merges state into the state of a source. After an error, the result lasts until the process ends.
func (c *Cache) update(source string, state sourceState) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	current, before, _ := c.read(state.History, source)
	state = state.merge(current)
	c.remember(source, state)
	if c.Dir == "" {
		return nil
	}

	if err := c.write(source, state, before); err != nil {
		return fmt.Errorf("writing the list of gone files: %w", err)
	}
	delete(c.unsaved, source)
	return nil
}

// write replaces the file of a source, unless state encodes to before, which is its present content. The file is not
// synced: if a power cut damages it, it counts as lost.
func (c *Cache) write(source string, state sourceState, before []byte) error {
	raw, err := store.Encoding.Marshal(state)
	if err != nil || bytes.Equal(raw, before) {
		return err
	}
	if err := os.MkdirAll(c.Dir, 0o700); err != nil {
		return err
	}

	file := c.file(source)
	temp := file + "." + rand.Text()
	if err := replaceFile(file, temp, raw); err != nil {
		// Without the old file, other processes read the snapshots instead of an outdated state.
		return errors.Join(err, os.RemoveAll(temp), os.RemoveAll(file))
	}
	return nil
}

// replaceFile writes data to the file temp, and renames it to file.
func replaceFile(file, temp string, data []byte) error {
	if err := os.WriteFile(temp, data, 0o600); err != nil {
		return err
	}
	return os.Rename(temp, file)
}

// file returns the path of the file with the state of a source. Its name is a hash, because a source may contain
// slashes.
func (c *Cache) file(source string) string {
	return filepath.Join(c.Dir, fmt.Sprintf("%.16x", sha256.Sum256([]byte(source))))
}
