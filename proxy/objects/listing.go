package objects

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"coffer/upstream"
)

// hashDigits are the characters of a hashed name, in ascending order.
const hashDigits = "0123456789abcdefghijklmnopqrstuv"

// filesPerSection keeps the part of its last page that each listing wastes small.
const filesPerSection = 10_000

// sectionsFor returns the number of sections in which a takeover lists the given number of files.
func sectionsFor(files int64) int { return int(min(1+files/filesPerSection, int64(len(hashDigits)))) }

// listingReader receives a consecutive part of a listing.
type listingReader interface {
	add(upstream.Info) error
	flush() error // after the last file
}

// sectionedListing lists all files under a prefix in several sections at once.
//
// Each section has its own listing, but belongs to whichever listing reaches it first. This matters for a service that does not sort
// its listings: its backend downloads everything before it returns the first name, after which the first listing overtakes all others.
type sectionedListing struct {
	backend  upstream.Backend
	prefix   string
	sections []section
}

type section struct {
	after  string // its names are greater than this one
	taken  atomic.Bool
	cancel context.CancelFunc // ends its own listing
}

var errSectionTaken = errors.New("another listing has the next section")

// listInSections passes each file under the prefix to one of up to n concurrent readers. The files of one key go to the same reader.
func listInSections(ctx context.Context, backend upstream.Backend, prefix string, n int, newReader func() listingReader) error {
	l := &sectionedListing{backend: backend, prefix: prefix, sections: make([]section, n)}
	group, ctx := errgroup.WithContext(ctx)
	var others []func() error
	for i := 1; i < n; i++ {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		l.sections[i].after = prefix + string(hashDigits[i*len(hashDigits)/n])
		l.sections[i].cancel = cancel
		others = append(others, func() error { return l.list(ctx, i, newReader(), func() {}) })
	}

	startOthers := sync.OnceFunc(func() {
		for _, list := range others {
			group.Go(list)
		}
	})
	group.Go(func() error { return l.list(ctx, 0, newReader(), startOthers) })
	return group.Wait()
}

// list reads the section first and the following ones, until it meets one that is taken. It calls onFile for each file.
func (l *sectionedListing) list(ctx context.Context, first int, r listingReader, onFile func()) error {
	next := first // the first section that this listing has not taken
	err := l.backend.List(ctx, l.prefix, l.sections[first].after, func(info upstream.Info) error {
		onFile()
		for ; next < len(l.sections) && info.Name > l.sections[next].after; next++ {
			if l.sections[next].taken.Swap(true) {
				return errSectionTaken
			}
			if next != first {
				l.sections[next].cancel()
			}
		}
		return r.add(info)
	})

	// Whatever has kept this listing from its section, an earlier one gets there too.
	if first > 0 && next == first {
		return nil
	}
	if err != nil && !errors.Is(err, errSectionTaken) {
		return err
	}
	return r.flush()
}
