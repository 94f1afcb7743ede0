package snapshot

import (
	"cmp"
	"errors"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
	"coffer/internal/calendar"
	"coffer/internal/durable"
	"coffer/internal/statefile"
	"coffer/seal"
)

// The files in [LocalState.Dir].
const (
	stateFile    = "history"    // the machineState; the name predates the term "machine ID"
	identityFile = "machine-id" // the identity
)

// machineState is a machine's ID and its state for all repositories. It may be stale or lost, in which case the machine
// no longer recognizes its snapshots as written by itself. They then stay its own, but no longer expire; see
// [Publisher.chooseMachineID].
type machineState struct {
	MachineID    pack.Name              `cbor:"1,keyasint"` // zero until it is needed
	Predecessors []predecessor          `cbor:"2,keyasint"` // the machines whose snapshots this one inherits
	LastOrder    time.Time              `cbor:"3,keyasint"` // the highest [Snapshot.Order] so far
	OrderOffset  time.Duration          `cbor:"4,keyasint"` // how far the clock was set back in total
	Repos        map[seal.ID]*repoState `cbor:"5,keyasint"`

	// Together, these are the machine's [Succession]. Only 1.0.0-rc.3 wrote LastRestore, along with key 9.
	Watermarks  []successionDoc `cbor:"11,keyasint,omitempty"`
	LastRestore []successionDoc `cbor:"12,keyasint,omitempty"`

	// LostUntil is the order up to which the machine has no record of its snapshots, because it has lost this state.
	LostUntil time.Time `cbor:"13,keyasint,omitzero"`

	DeletionKey deletionKey `cbor:"14,keyasint,omitzero"`

	// Keys 6, 7, 8 and 10 are retired. A new slice or map, here or in repoState, must be added to [machineState.clone].

	*repoState `cbor:"-"` // the entry of Repos for the open repository
}

// identity is a second copy of the fields of [machineState] that say which snapshots belong to the machine. Without it,
// losing one file would hide all earlier backups.
type identity struct {
	MachineID    pack.Name     `cbor:"1,keyasint"`
	Predecessors []predecessor `cbor:"2,keyasint"`
	OrderOffset  time.Duration `cbor:"4,keyasint"`
}

func (id identity) isZero() bool { return id.MachineID == (pack.Name{}) && len(id.Predecessors) == 0 }

func (m *machineState) identity() identity {
	return identity{m.MachineID, m.Predecessors, m.OrderOffset}
}

// fileIn returns the named file in the state folder dir.
func fileIn[T any](dir, name string) statefile.File[T] {
	return statefile.File[T]{Path: filepath.Join(dir, name), Marshal: marshalState, Unmarshal: unmarshalState}
}

// ForgetMachine deletes the state in dir ([LocalState.Dir]), so that the next backup comes from an unrelated machine.
func ForgetMachine(dir string) error {
	if err := durable.Remove(filepath.Join(dir, identityFile)); err != nil {
		return err
	}
	return durable.Remove(filepath.Join(dir, stateFile))
}

type repoState struct {
	Written  []fingerprint   `cbor:"1,keyasint"` // snapshots that this machine wrote
	Known    []KnownSnapshot `cbor:"2,keyasint"` // snapshots that this machine found
	Replaced []pack.Name     `cbor:"3,keyasint"` // checkpoints that a saved snapshot replaced
	Damage   Damage          `cbor:"4,keyasint,omitzero"`
}

// KnownSnapshot is a snapshot that this machine has found.
type KnownSnapshot struct {
	Name        pack.Name   `cbor:"1,keyasint"`
	Time        int64       `cbor:"2,keyasint"` // of the snapshot, Unix seconds
	Fingerprint fingerprint `cbor:"3,keyasint"`
	Needed      bool        `cbor:"4,keyasint,omitempty"` // a backup of this machine, which it has not deleted
	Missing     bool        `cbor:"6,keyasint,omitempty"` // the last listing lacked it, or a tombstone lists it

	// DeletedAt is when this machine noticed that the snapshot is gone although it is needed, in Unix seconds.
	DeletedAt int64 `cbor:"5,keyasint,omitempty"`

	// UploadTime is when the backend received it, in Unix nanoseconds. 0 means that this is unknown.
	UploadTime int64 `cbor:"7,keyasint,omitempty"`
}

// LocalState is a machine's local record of its ID, its predecessors and of the snapshots it has written and seen in a
// repository. If the state folder is unusable, the record lasts only until the process exits.
type LocalState struct {
	Dir  string      // private folder, the same for all repositories; empty: none
	Repo seal.ID     // id of the repository
	Log  *zap.Logger // required

	mu    sync.Mutex
	state machineState
}

// view calls fn with the state, which fn must not change.
func (st *LocalState) view(fn func(*machineState)) {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.read()
	fn(&st.state)
}

// update lets fn modify the state and then saves the result, holding a lock that excludes other processes. It calls
// fn even if the state cannot be locked or saved. Callers may ignore the error, which is logged.
func (st *LocalState) update(fn func(*machineState)) error {
	st.mu.Lock()
	defer st.mu.Unlock()

	if st.Dir == "" {
		st.read()
		fn(&st.state)
		return errors.New("there is no state folder")
	}

	err := st.updateFile(fn)
	if err != nil {
		st.Log.Warn("cannot save this computer's state file", zap.Error(err))
	}
	return err
}

// updateFile implements [LocalState.update] when st.Dir is set. If the file is unavailable, fn changes only the state in
// memory. The caller holds st.mu.
func (st *LocalState) updateFile(fn func(*machineState)) error {
	called := false
	err := fileIn[machineState](st.Dir, stateFile).Update(func(stored *machineState) {
		called = true
		st.adopt(*stored)
		st.recoverIdentity()
		fn(&st.state)
		*stored = st.state
		st.saveIdentity()
	})
	if !called {
		st.read()
		fn(&st.state)
	}
	return err
}

// saveIdentity updates the second copy of the machine's identity. A failure is only logged, because the next update
// tries again.
func (st *LocalState) saveIdentity() {
	err := fileIn[identity](st.Dir, identityFile).Update(func(id *identity) { *id = st.state.identity() })
	if err != nil {
		st.Log.Warn("cannot save the copy of this computer's ID", zap.Error(err))
	}
}

// read reloads the state.
func (st *LocalState) read() {
	st.adopt(readFile[machineState](st, stateFile))
	if st.missingIdentity().isZero() {
		return
	}

	// The update that gives the machine its ID writes the copy first, so only a reading under the lock proves a loss.
	err := fileIn[machineState](st.Dir, stateFile).Update(func(stored *machineState) { st.adopt(*stored) })
	if err != nil {
		st.Log.Warn("cannot read this computer's state file again", zap.Error(err))
	}
	st.recoverIdentity()
}

// readFile returns the content of the named file in st.Dir, or the zero value if it is missing or unreadable.
func readFile[T any](st *LocalState, name string) (value T) {
	if st.Dir == "" {
		return value
	}
	value, err := fileIn[T](st.Dir, name).Read()
	if err != nil {
		st.Log.Warn("cannot read this computer's state file", zap.Error(err))
	}
	return value
}

// adopt makes stored, the content of the state file, the current state. If the file was missing or unreadable, the last
// known state is kept.
func (st *LocalState) adopt(stored machineState) {
	if stored.Repos != nil || !stored.identity().isZero() {
		st.state = stored
	}

	// The open repository always has an entry.
	repos := map[seal.ID]*repoState{st.Repo: {}}
	maps.Copy(repos, st.state.Repos)
	st.state.Repos = repos
	st.state.repoState = cmp.Or(repos[st.Repo], &repoState{})
}

// missingIdentity returns the second copy of the machine's identity if the state has none, and otherwise the zero value.
func (st *LocalState) missingIdentity() identity {
	if !st.state.identity().isZero() {
		return identity{}
	}
	return readFile[identity](st, identityFile)
}

// recoverIdentity takes the machine's identity from its second copy if the state has lost it.
func (st *LocalState) recoverIdentity() {
	id := st.missingIdentity()
	if id.isZero() {
		return
	}
	st.Log.Warn("this computer's state file is lost; continuing its earlier backups from the copy of its ID")

	// The time of the last backup is lost too, so all snapshots up to now count as the machine's own.
	m := &st.state
	m.MachineID = id.MachineID
	m.Predecessors = id.Predecessors
	m.OrderOffset = id.OrderOffset
	m.advanceClock(calendar.Now())
	m.LostUntil = m.LastOrder
}

// noteListing updates the local record of known snapshots after a listing. It adds the found snapshots, flags the
// missing ones and drops the deleted ones. The callback reports whether a snapshot is marked as deleted.
//
// If another machine deleted one of this machine's snapshots, the entry stays so that the user can be warned. It is
// dropped once a copy reappears.
func (st *LocalState) noteListing(found []*Snapshot, missing []KnownSnapshot, removed func(pack.Name) bool) {
	_ = st.update(func(m *machineState) {
		m.DeletionKey.ensure()
		m.noteFound(found, removed)
		exists := m.noteGone(missing, removed)
		m.forgetRemoved(exists, removed)
	})
}

// noteFound adds snapshots to the local record of known snapshots. It flags those that only this machine may delete, so
// that a deletion by anyone else is reported. Republished copies inherit the flag. Checkpoints are not flagged.
func (m *machineState) noteFound(found []*Snapshot, removed func(pack.Name) bool) {
	position := make(map[pack.Name]int, len(m.Known))
	neededVersions := make(map[fingerprint]bool, len(m.Known))
	for i, o := range m.Known {
		position[o.Name] = i
		if o.Needed {
			neededVersions[o.Fingerprint] = true
		}
	}

	for _, s := range found {
		i, known := position[s.Name]
		switch {
		case !known:
			v := s.fingerprint()
			needed := neededVersions[v] || (!s.IsCheckpoint() && m.protects(s))
			i = len(m.Known)
			m.Known = append(m.Known, KnownSnapshot{Name: s.Name, Time: s.Time.Unix(), Fingerprint: v, Needed: needed})
		case !removed(s.Name):
			m.Known[i].DeletedAt = 0
			m.Known[i].Missing = false
		}
		if !s.uploadTime.IsZero() {
			m.Known[i].UploadTime = s.uploadTime.UnixNano()
		}
	}
}

// uploadTimes returns when the backend received each snapshot, according to the last listing.
func (st *LocalState) uploadTimes() map[pack.Name]time.Time {
	times := make(map[pack.Name]time.Time)
	st.view(func(m *machineState) {
		for _, o := range m.Known {
			if o.UploadTime != 0 {
				times[o.Name] = time.Unix(0, o.UploadTime)
			}
		}
	})
	return times
}

// noteGone flags missing and deleted snapshots in the local record. The callback reports whether a snapshot is marked
// as deleted. Unless this machine has deleted a needed snapshot itself, noteGone also records when the loss was first noticed.
// It returns the fingerprints of the snapshots that still exist.
func (m *machineState) noteGone(missing []KnownSnapshot, removed func(pack.Name) bool) (exists map[fingerprint]bool) {
	exists = make(map[fingerprint]bool, len(m.Known))
	for i, o := range m.Known {
		gone := removed(o.Name) || slices.Contains(missing, o)
		if gone {
			m.Known[i].Missing = true
		}

		switch {
		case !gone && o.DeletedAt == 0:
			exists[o.Fingerprint] = true
		case !gone || !o.Needed:
		case removed(m.DeletionKey.proof(o.Name)):
			m.Known[i].Needed = false
			m.Known[i].DeletedAt = 0
		default:
			m.Known[i].DeletedAt = cmp.Or(o.DeletedAt, time.Now().Unix())
		}
	}
	return exists
}

// forgetRemoved drops deleted snapshots from the local record. If the last copy of a needed snapshot was deleted, its
// entry stays so that the user can be warned.
func (m *machineState) forgetRemoved(exists map[fingerprint]bool, removed func(pack.Name) bool) {
	m.Known = slices.DeleteFunc(m.Known, func(o KnownSnapshot) bool {
		switch {
		case !removed(o.Name):
			return false
		case exists[o.Fingerprint]:
			return true
		case o.Needed:
			return false
		}

		// The last version of this snapshot is gone.
		m.Written = slices.DeleteFunc(m.Written, func(v fingerprint) bool { return v == o.Fingerprint })
		return true
	})
}

// DeletedByOthers returns the IDs of this machine's snapshots that another machine has deleted, and when such a deletion was
// last noticed. It makes no requests. [Manager.Unforget] and [LocalState.AcceptLoss] clear the list.
func (st *LocalState) DeletedByOthers() (ids []string, noticed time.Time) {
	st.view(func(m *machineState) {
		for _, o := range m.Known {
			if o.DeletedAt != 0 {
				ids = append(ids, o.Name.String())
				noticed = time.Unix(max(noticed.Unix(), o.DeletedAt), 0)
			}
		}
	})
	return ids, noticed
}

// ListedIDs returns the IDs of the snapshots that the repository contained when any process of this machine last listed or
// changed it. It makes no request.
func (st *LocalState) ListedIDs() (ids []string) {
	st.view(func(m *machineState) {
		for _, o := range m.Known {
			if !o.Missing {
				ids = append(ids, o.Name.String())
			}
		}
	})
	return ids
}

// AcceptLoss stops the warnings about missing or deleted snapshots. It clears the local record of known snapshots, which
// the next listing rebuilds. Lost snapshots that reappear are recognised again.
func (st *LocalState) AcceptLoss() {
	_ = st.update(func(m *machineState) { m.Known = nil })
}

// Damage lists the damaged or missing objects that this machine has found in a repository.
type Damage struct {
	Objects []string  `cbor:"1,keyasint"` // sorted; a directory stands for unknown objects in it
	Noticed time.Time `cbor:"2,keyasint"` // when a check or a restore last met any of them
}

// Packs returns the packs among d.Objects.
func (d Damage) Packs() map[pack.Name]bool {
	packs := make(map[pack.Name]bool)
	for _, object := range d.Objects {
		if name, err := pack.ParseName(path.Base(object)); err == nil && object == store.PackName(name) {
			packs[name] = true
		}
	}
	return packs
}

// Damage returns the damage that has been found and not repaired since. It makes no request.
func (st *LocalState) Damage() (d Damage) {
	st.view(func(m *machineState) { d = m.Damage })
	return d
}

// RecordDamage records that the objects are damaged or missing, so that the status reports them and backups store the
// chunks of such packs again. It first forgets the objects in rechecked, a sorted list of those that the caller has
// examined anew.
func (st *LocalState) RecordDamage(objects, rechecked []string) {
	if len(objects)+len(rechecked) == 0 {
		return
	}
	_ = st.update(func(m *machineState) {
		d := m.Damage
		d.Objects = slices.DeleteFunc(slices.Clone(d.Objects), func(object string) bool {
			_, found := slices.BinarySearch(rechecked, object)
			return found
		})
		d.Objects = slices.Compact(slices.Sorted(slices.Values(append(d.Objects, objects...))))
		switch {
		case len(d.Objects) == 0:
			d = Damage{}
		case len(objects) > 0:
			d.Noticed = time.Now()
		}
		m.Damage = d
	})
}
