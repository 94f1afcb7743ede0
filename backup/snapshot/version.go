package snapshot

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"

	"coffer/backup/internal/pack"
	"coffer/backup/report"
)

// fingerprint is a fingerprint that all stored versions of one snapshot share. A snapshot gets a new version, with a new
// ID, whenever it is written again, for example by [Manager.Unforget].
//
// The fingerprint hashes the fields that rewriting leaves unchanged. Relying only on [Snapshot.First] would let an
// attacker who can add snapshots hide an old snapshot behind a fake version, or pass a snapshot off as this
// machine's. The hash omits unknown CBOR keys, which rewriting drops. It includes the write version, which forbids
// rewriting if such keys matter.
type fingerprint [16]byte

func (s *Snapshot) fingerprint() fingerprint {
	// Reset the fields in which versions may differ. Generation must not be 0, or encode would omit First.
	shared := *s
	shared.Generation = 1
	shared.Tags = nil
	shared.Partial = false
	shared.HalfReadLists = nil
	shared.NoRoom = false

	// Encoding succeeds, because s was encoded or decoded before.
	payload, _ := shared.encodeWith(nil)
	sum := sha256.Sum256(payload)
	return fingerprint(sum[:])
}

// newestVersions deduplicates snapshots that were stored more than once, and returns them oldest first. It keeps the
// newest copy of each, and records the names of the other copies in it. All machines break ties in the same way.
func newestVersions(all []*Snapshot) []*Snapshot {
	newestFirst := slices.SortedFunc(slices.Values(all), func(a, b *Snapshot) int {
		return cmp.Or(cmp.Compare(b.Generation, a.Generation), b.Name.Compare(a.Name))
	})

	byVersion := make(map[fingerprint]*Snapshot, len(all))
	for _, s := range newestFirst {
		v := s.fingerprint()
		newest := byVersion[v]
		if newest == nil {
			byVersion[v] = s
			s.olderVersions = nil
			continue
		}
		newest.olderVersions = append(newest.olderVersions, s.Name)
		newest.vouchers = slices.Concat(newest.vouchers, s.vouchers)

		// Keep the earliest upload time, so that an attacker's version cannot make a snapshot appear to postdate a
		// theft. For the same reason, it must not change the exceptions.
		if s.uploadedBy(newest.uploadTime) {
			newest.uploadTime = s.uploadTime
			newest.Exceptions = s.Exceptions
		}
	}
	return slices.SortedFunc(maps.Values(byVersion), OldestFirst)
}

// Rewrite publishes an existing snapshot again under a new ID. The snapshot's chunks may have been stored long ago,
// so Rewrite always checks that they still exist.
func (p *Publisher) Rewrite(ctx context.Context, s *Snapshot) error {
	p.lossCount = unknownLosses
	err := p.Publish(ctx, s)
	if errors.Is(err, ErrConcurrentPrune) && !errors.Is(err, report.ErrVersion) {
		return fmt.Errorf("the data of snapshot %.8s is gone: %w", s.ID, err)
	}
	return err
}

// Replacement is a snapshot with its modified copy. New is nil if nothing is left of Old.
type Replacement struct{ Old, New *Snapshot }

// ReplaceAll replaces snapshots with modified copies and returns the number replaced. It publishes the copies in order,
// stopping at the first failure. It then marks the replaced originals as deleted. A copy of a possibly forged snapshot
// is not recorded as this machine's work, since that would make it trusted.
func (p *Publisher) ReplaceAll(ctx context.Context, all []Replacement) (int, error) {
	m := p.manager
	var copies, replaced []*Snapshot
	for _, r := range all {
		if r.New != nil {
			copies = append(copies, r.New)
		}
	}

	// The copies share most directories, so one walk is much cheaper than the one that Rewrite makes for each. Publish
	// still notices any pack that has been lost since.
	publish := p.Rewrite
	if missing, err := m.MissingChunks(ctx, m.Store.NodeData, copies...); err == nil && len(missing) == 0 {
		publish = func(ctx context.Context, s *Snapshot) error { return p.Publish(ctx, s) }
	}

	var failed error
	for _, r := range all {
		if r.New != nil {
			r.New.olderVersions = nil
			m.view(func(state *machineState) { p.skipRecord = !state.protects(r.Old) })
			if failed = publish(ctx, r.New); failed != nil {
				break
			}
		}
		replaced = append(replaced, r.Old)
	}
	if len(replaced) == 0 {
		return 0, failed
	}

	if err := m.Drop(ctx, replaced...); err != nil {
		return 0, errors.Join(failed, err)
	}
	return len(replaced), failed
}

// WithoutSplitPairs removes from chosen each snapshot whose original or modified copy is in all but not in chosen. While
// [Publisher.ReplaceAll] runs, a listing has both. A choice from it must not take one for a spare of the other, because the
// original is about to be deleted.
func WithoutSplitPairs(chosen, all []*Snapshot) []*Snapshot {
	type backup struct {
		first pack.Name
		time  int64
	}
	backupOf := func(s *Snapshot) backup { return backup{s.First, s.Time.UnixNano()} }

	unchosen := make(map[backup]int)
	for _, s := range all {
		unchosen[backupOf(s)]++
	}
	for _, s := range chosen {
		unchosen[backupOf(s)]--
	}
	return slices.DeleteFunc(chosen, func(s *Snapshot) bool { return unchosen[backupOf(s)] > 0 })
}

// Replace is [Publisher.ReplaceAll] for a single snapshot.
func (p *Publisher) Replace(ctx context.Context, s, next *Snapshot) error {
	_, err := p.ReplaceAll(ctx, []Replacement{{Old: s, New: next}})
	return err
}
