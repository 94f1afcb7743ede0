package snapshot

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"

	"coffer/backup/report"
)

// version is the same for all versions of one snapshot. A snapshot gets a new version, with a new ID, when it is
// written again, for example by [Catalog.Unforget].
//
// It is a hash of the fields that all versions share. The field First alone is not enough: an attacker who can add
// snapshots could hide an old snapshot behind a false version, or pass one off as this machine's. The hash leaves out
// unknown keys, because a new version drops them. It includes the write version, which protects the keys that matter.
type version [16]byte

func (s *Snapshot) version() version {
	// Reset the fields in which versions may differ. Generation must not be 0, or encode would leave out First.
	shared := *s
	shared.Generation = 1
	shared.Tags = nil
	shared.Partial = false
	shared.Beside = nil

	// Encoding succeeds, because s was encoded or decoded before.
	payload, _ := shared.encode()
	sum := sha256.Sum256(payload)
	return version(sum[:])
}

// newestVersions returns the newest version of each snapshot, oldest first. It adds the names of the other versions to
// its field replaced. If two machines write a version at the same time, all machines choose the same one.
func newestVersions(all []*Snapshot) []*Snapshot {
	newestFirst := slices.SortedFunc(slices.Values(all), func(a, b *Snapshot) int {
		return cmp.Or(cmp.Compare(b.Generation, a.Generation), b.Name.Compare(a.Name))
	})

	byVersion := make(map[version]*Snapshot, len(all))
	for _, s := range newestFirst {
		v := s.version()
		newest := byVersion[v]
		if newest == nil {
			byVersion[v] = s
			s.replaced = nil
			continue
		}
		newest.replaced = append(newest.replaced, s.Name)
		newest.vouchers = slices.Concat(newest.vouchers, s.vouchers)

		// Keep the earliest time of arrival. A version from a thief must not make a backup look newer than the theft.
		if s.storedBy(newest.stored) {
			newest.stored = s.stored
		}
	}
	return slices.SortedFunc(maps.Values(byVersion), OldestFirst)
}

// Rewrite publishes another version of a snapshot. This run has not read the source, so it must check
// that all chunks are still there.
func (p *Publisher) Rewrite(ctx context.Context, s *Snapshot) error {
	p.completeLosses = unknownLosses
	p.checkpointLosses = unknownLosses

	err := p.Publish(ctx, s)
	if errors.Is(err, ErrOvertaken) && !errors.Is(err, report.ErrVersion) {
		return fmt.Errorf("the data of snapshot %.8s is gone: %w", s.ID, err)
	}
	return err
}

// Replace publishes next, another version of s, and then removes s. If s may be forged, next does not count as
// written by this machine.
func (p *Publisher) Replace(ctx context.Context, s, next *Snapshot) error {
	next.replaced = nil
	p.catalog.view(func(m *machineState) { p.skipRecord = !m.guards(s) })
	if err := p.Rewrite(ctx, next); err != nil {
		return err
	}
	return p.catalog.Drop(ctx, s)
}
