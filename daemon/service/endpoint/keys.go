package endpoint

import (
	"cmp"
	"context"
	"fmt"

	"coffer/machine"
	"coffer/seal"
	"coffer/upstream"
)

// ResolveKeys returns the keys that encrypt the S3 gateway's objects on t. If t has never held a gateway, it chooses
// the newest backup key. The choice is saved locally, so only the first call queries the target. It changes only when
// the objects are moved.
func ResolveKeys(ctx context.Context, t *machine.Target) (*seal.Keys, error) {
	id, err := t.BeginUse(ctx)
	if err != nil {
		return nil, err
	}
	if t.State().EndpointRepo != zeroID {
		return CachedKeys(t)
	}

	claimed, err := claimedRepository(ctx, t, id)
	if err != nil {
		return nil, err
	}
	used := cmp.Or(claimed, t.BackupKeys().NewestRepository())
	if err := t.Update(func(s *machine.State) { s.EndpointRepo = cmp.Or(s.EndpointRepo, used) }); err != nil {
		return nil, err
	}
	return CachedKeys(t)
}

// WasUsed reports whether an S3 gateway with one of this machine's keys has used the target.
func WasUsed(ctx context.Context, t *machine.Target) (bool, error) {
	id, err := t.BeginUse(ctx)
	if err != nil {
		return false, err
	}
	claimed, err := claimedRepository(ctx, t, id)
	return claimed != zeroID, err
}

// claimedRepository finds the repository that holds the S3 objects on t, given t's ID. It returns the zero ID if there
// is none.
//
// There is one candidate per backup key, and the newest is tried first. It looks for a gateway's ownership record,
// ignoring destinations of unfinished moves. The record may have been lost, so it falls back to looking for objects
// without one.
func claimedRepository(ctx context.Context, t *machine.Target, id seal.ID) (seal.ID, error) {
	var unclaimed []seal.ID
	for _, key := range t.Machine.Ring.State().Own {
		c := claimsOf(t, key.Repository(id))
		if err := c.get(ctx); err != nil {
			return zeroID, err
		}
		// get sets IfAbsent if the target has no claim for this key.
		hasClaim := !c.ifUnchanged.IfAbsent
		if hasClaim && c.stored.From == zeroID {
			return c.keys.RepositoryID(), nil
		}
		if !hasClaim {
			unclaimed = append(unclaimed, c.keys.RepositoryID())
		}
	}

	// The claim may have been lost, so look for objects too, or the gateway could pick another key and appear empty.
	for _, repository := range unclaimed {
		found, err := hasObjects(ctx, t, repository)
		if err != nil {
			return zeroID, err
		}
		if found {
			return repository, nil
		}
	}
	return zeroID, nil
}

// CachedKeys returns the keys that encrypt the S3 gateway's objects on t, using only local state. It returns
// [upstream.ErrUnavailable] if the target would have to be queried; see [ResolveKeys].
func CachedKeys(t *machine.Target) (*seal.Keys, error) {
	if keys := t.BackupKeys().ForRepository(t.State().EndpointRepo); keys != nil {
		return keys, nil
	}

	// With only one key, there is no need to ask the target which one is in use.
	if s, own := t.State(), t.Machine.Ring.State().Own; s.ID != zeroID && s.EndpointRepo == zeroID && len(own) == 1 {
		keys := own[0].Repository(s.ID)
		return keys, t.Update(func(s *machine.State) { s.EndpointRepo = keys.RepositoryID() })
	}
	return nil, fmt.Errorf("%s has not responded yet: %w", t.Name, upstream.ErrUnavailable)
}

// zeroID is the zero ID, meaning unknown.
var zeroID seal.ID
