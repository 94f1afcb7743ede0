package change

import (
	"cmp"
	"context"
	"slices"
	"sort"
	"time"

	"coffer/backup/internal/chunk"
	"coffer/backup/tree"
)

// Lookback is how far the checks of a restore and the timeline look into the past.
const Lookback = 30 * 24 * time.Hour

// Finding is an earlier snapshot, with the changes from it to a later one. The zero value means that nothing was found.
type Finding struct {
	Before Tree
	Summary

	// EncryptedEarlier counts the files that already looked encrypted in Before, because they changed days before the
	// attack.
	EncryptedEarlier int
}

// Window selects the recent history of the snapshot passed as now. It returns the complete snapshots of the same source
// from the preceding period. The last snapshot before that period is included too, as the starting state. Of
// consecutive snapshots with identical files, only the newest counts. Input and result are sorted oldest first.
func Window(all []Tree, now Tree, period time.Duration) (earlier []Tree) {
	start := now.Order().Add(-period)
	next := now
	for _, t := range slices.Backward(all) {
		if t.Source != now.Source || t.Incomplete || t.SingleFile || !t.Order().Before(now.Order()) {
			continue
		}
		if !t.Same(next) {
			earlier = append(earlier, t)
			next = t
		}
		if t.Order().Before(start) {
			break
		}
	}
	slices.Reverse(earlier)
	return earlier
}

// search compares the earlier states of a folder. It remembers the first error and goes on, because one damaged
// snapshot must not hide what the others show.
type search struct {
	ctx     context.Context
	options Options
	err     error
}

func (s *search) compare(old, fresh Tree) Finding {
	summary, err := Compare(s.ctx, old, fresh, s.options)
	s.err = cmp.Or(s.err, err)
	return Finding{Before: old, Summary: summary}
}

func (s *search) folder(t Tree, path string) *tree.Entry {
	dir, err := t.folder(s.ctx, path)
	s.err = cmp.Or(s.err, err)
	return dir
}

// prefetch loads the top directories of some snapshots together, because each is usually in a pack of its own.
func (s *search) prefetch(trees []Tree) {
	roots := make(map[nodeReader][]chunk.ID)
	for _, t := range trees {
		roots[t.nodes] = append(roots[t.nodes], t.Root.Subtree)
	}
	for nodes, ids := range roots {
		nodes.Prefetch(s.ctx, ids)
	}
}

// FindDeleted looks for files that are in earlier snapshots but missing from the current one. The earlier snapshots come
// from [Window]. Deleted compares only a few likely candidates with the current snapshot, and returns the comparison
// in which the most files are missing.
//
// An error means that some snapshots could not be read, but the finding is still valid.
func FindDeleted(ctx context.Context, earlier []Tree, now Tree, o Options) (Finding, error) {
	s := &search{ctx: ctx, options: o}
	var found Finding
	for _, i := range s.beforeDeletions(earlier) {
		if f := s.compare(earlier[i], now); f.Deleted >= found.Deleted {
			found = f
		}
	}

	// If the deleted files were encrypted ones, the user wants their originals.
	if found.ManyDeleted() {
		if attack := s.encrypted(Window(earlier, found.Before, Lookback), found.Before); attack.LooksEncrypted() {
			found = s.compare(attack.Before, now)
		}
	}
	return found, s.err
}

// beforeDeletions picks the snapshots most likely to still contain deleted files, and returns their indexes in
// ascending order. It picks up to four: the snapshot before the biggest drop in the folder's entry count, the one
// before the biggest drop in its size, which is all that emptied files cause, the snapshot with the most entries, and
// the latest snapshot.
func (s *search) beforeDeletions(earlier []Tree) []int {
	// Only a subfolder has to be read, because each snapshot records the size of its top directory.
	if len(tree.Split(s.options.Folder)) > 0 {
		s.prefetch(earlier)
	}

	largest, beforeFall := -1, -1
	var most, deepest uint64
	var sizes sizeDrop
	for i, t := range earlier {
		dir := s.folder(t, s.options.Folder)
		if dir == nil {
			continue
		}
		sizes.add(i, dir.Size)
		switch {
		case dir.Count >= most:
			largest = i
			most = dir.Count
		case most-dir.Count >= max(deepest, minFilesForHalf):
			beforeFall = largest
			deepest = most - dir.Count
		}
	}

	if largest < 0 {
		return nil
	}
	if beforeFall < 0 {
		beforeFall = largest
	}
	picked := []int{beforeFall, largest, len(earlier) - 1}
	if sizes.deepest > 0 {
		picked = append(picked, sizes.before)
	}
	slices.Sort(picked)
	return slices.Compact(picked)
}

// sizeDrop finds the biggest drop in a series of sizes, and the index of the last peak before it.
type sizeDrop struct {
	most, deepest int64
	peak, before  int
}

func (s *sizeDrop) add(index int, size int64) {
	switch {
	case size >= s.most:
		s.most, s.peak = size, index
	case s.most-size >= s.deepest:
		s.deepest, s.before = s.most-size, s.peak
	}
}

// FindEncrypted checks whether ransomware appears to have encrypted files in the current snapshot, by comparing it with
// the earlier snapshots from [Window]. If so, the result holds the last snapshot before the attack reached any
// directory. Otherwise the result is zero.
//
// The number of comparisons is normally logarithmic in the number of snapshots. Errors are as for [FindDeleted].
func FindEncrypted(ctx context.Context, earlier []Tree, now Tree, o Options) (Finding, error) {
	o.onlyEncryption = true
	s := &search{ctx: ctx, options: o}
	found := s.encrypted(earlier, now)
	return found, s.err
}

// attackLeadTime is how long before a burst of encrypted files an isolated one still counts as part of the attack.
const attackLeadTime = 24 * time.Hour

// encrypted finds the last snapshot before a ransomware attack. It disregards a few files encrypted long before the
// main burst, and counts them in [Finding.EncryptedEarlier]. The user probably encrypted those on purpose, and going
// back that far would lose weeks of work.
func (s *search) encrypted(earlier []Tree, now Tree) Finding {
	all := s.beforeFirstSign(earlier, now)
	if !all.LooksEncrypted() {
		return all
	}

	hasMany := func(old, fresh Tree) bool { return s.compare(old, fresh).Encrypted >= manyEncrypted }
	since := append(slices.Clone(earlier[indexOf(earlier, all.Before):]), now)
	burst := since[sort.Search(len(since)-1, func(i int) bool { return hasMany(all.Before, since[i]) })]
	lastDay := Window(since, burst, attackLeadTime)
	if len(lastDay) == 0 || lastDay[0].Same(all.Before) || !hasMany(lastDay[0], burst) {
		return all
	}

	attack := s.beforeFirstSign(earlier[indexOf(earlier, lastDay[0]):], now)
	if !attack.LooksEncrypted() {
		return all
	}
	attack.EncryptedEarlier = s.compare(all.Before, attack.Before).Encrypted
	return attack
}

func indexOf(trees []Tree, t Tree) int {
	return slices.IndexFunc(trees, func(other Tree) bool { return other.Snapshot == t.Snapshot })
}

// beforeFirstSign finds the last of the earlier snapshots in which no file looks encrypted by ransomware. It returns
// the zero Finding if the current snapshot does not look encrypted.
func (s *search) beforeFirstSign(earlier []Tree, now Tree) Finding {
	best, clean := s.mostOriginals(earlier, now)
	if !best.LooksEncrypted() {
		return Finding{}
	}
	clean = s.lastWithoutSign(earlier, clean)

	// That snapshot may have caught the attack on files that the sample lacks, or between overwriting a file and
	// renaming it. In both cases, its predecessor has more originals.
	found := s.compare(earlier[clean], now)
	for ; clean > 0; clean-- {
		previous := s.compare(earlier[clean-1], now)
		if previous.Encrypted <= found.Encrypted && s.compare(earlier[clean-1], earlier[clean]).Encrypted == 0 {
			break
		}
		found = previous
	}
	if !found.LooksEncrypted() {
		found.Summary = best.Summary
	}
	return found
}

// lastWithoutSign bisects for the last snapshot in which no file of earlier[base] looks encrypted, and returns its
// index.
func (s *search) lastWithoutSign(earlier []Tree, base int) int {
	later := earlier[base+1:]
	return base + sort.Search(len(later), func(i int) bool {
		summary, err := Compare(s.ctx, earlier[base], later[i], s.options)
		s.err = cmp.Or(s.err, err)
		return err != nil || summary.Encrypted > 0
	})
}

// mostOriginals samples the earlier snapshots for the one against which the most files in now look encrypted. It
// returns that comparison and the snapshot's index.
func (s *search) mostOriginals(earlier []Tree, now Tree) (best Finding, index int) {
	try := func(i int) (better bool) {
		f := s.compare(earlier[i], now)
		better = f.Encrypted > best.Encrypted
		if f.LooksEncrypted() != best.LooksEncrypted() {
			better = f.LooksEncrypted()
		}
		if better {
			best, index = f, i
		}
		return better
	}
	sampled := samples(len(earlier))
	compared := []Tree{now}
	for _, i := range sampled {
		compared = append(compared, earlier[i])
	}
	s.prefetch(compared)
	for _, i := range sampled {
		try(i)
	}

	// A slow attack may have started between two samples, of which the older does not have all the files yet. If the
	// best sample is the newer one, the start lies before it. If it is the older one, its files lead into the attack.
	walkBack := func() {
		for rising := true; rising && index > 0 && !best.LooksEncrypted(); {
			rising = try(index - 1)
		}
	}
	walkBack()
	if best.Visible.Encrypted > 0 && !best.LooksEncrypted() {
		index = s.lastWithoutSign(earlier, index)
		best = s.compare(earlier[index], now)
		walkBack()
	}
	return best, index
}

// samples returns indexes into a history of n snapshots, newest first: the last four, then at doubling distances, and
// finally the oldest.
func samples(n int) (indexes []int) {
	for back := 1; back < n; {
		indexes = append(indexes, n-back)
		if back < 4 {
			back++
		} else {
			back *= 2
		}
	}
	if n > 0 {
		indexes = append(indexes, 0)
	}
	return indexes
}
