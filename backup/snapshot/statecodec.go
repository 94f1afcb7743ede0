package snapshot

import (
	"bytes"
	"maps"
	"slices"
	"sync/atomic"

	"coffer/backup/internal/store"
)

// lastState memoizes the decoding of the state file, which grows with the history and is read dozens of times for each backup.
// Its key is the file's whole content, so it cannot be stale.
var lastState atomic.Pointer[encodedState]

type encodedState struct {
	raw   []byte
	state machineState
}

// marshalState encodes the value of a file in [LocalState.Dir].
func marshalState(v any) ([]byte, error) {
	raw, err := store.Encoding.Marshal(v)
	if m, ok := v.(*machineState); ok && err == nil {
		lastState.Store(&encodedState{raw, m.clone()})
	}
	return raw, err
}

// unmarshalState decodes the result of [marshalState].
func unmarshalState(raw []byte, v any) error {
	m, ok := v.(*machineState)
	if last := lastState.Load(); ok && last != nil && bytes.Equal(raw, last.raw) {
		*m = last.state.clone()
		return nil
	}

	err := store.Decoding.Unmarshal(raw, v)
	if ok && err == nil {
		lastState.Store(&encodedState{raw, m.clone()})
	}
	return err
}

// clone returns a deep copy of the stored fields.
func (m *machineState) clone() machineState {
	c := *m
	c.repoState = nil
	c.Predecessors = slices.Clone(m.Predecessors)
	c.Watermarks = slices.Clone(m.Watermarks)
	c.LastRestore = slices.Clone(m.LastRestore)
	c.Repos = maps.Clone(m.Repos)
	for id, repo := range m.Repos {
		if repo == nil {
			continue
		}
		r := *repo
		r.Written = slices.Clone(r.Written)
		r.Known = slices.Clone(r.Known)
		r.Replaced = slices.Clone(r.Replaced)
		r.Damage.Objects = slices.Clone(r.Damage.Objects)
		c.Repos[id] = &r
	}
	return c
}
