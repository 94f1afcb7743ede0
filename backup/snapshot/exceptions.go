package snapshot

import (
	"bytes"
	"cmp"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"coffer/backup/internal/store"
	"coffer/internal/subpath"
)

// Exceptions is what a backup knew to be wrong with its own snapshot, so that a restore need not infer it. All paths are
// relative to the snapshot's root, with a leading slash.
type Exceptions struct {
	Unread     []Unread   // sorted by path
	Mounts     []string   // the disks that the machine expects in this source, whether mounted or not; sorted
	Succession Succession // of all the machine's sources
	Alert      *Alert     // the source's open ransomware alert, or nil

	// Dismissed is the order of the last snapshot whose signs of ransomware the user has declared harmless.
	Dismissed time.Time

	// ChangedMeanwhile is the number of objects that were written or deleted during the backup of a bucket.
	ChangedMeanwhile int64
}

// Unread is a path that a backup did not read. The snapshot has what an earlier backup read there, if anything.
type Unread struct {
	Path   string `cbor:"-"`
	Reason Reason `cbor:"2,keyasint,omitempty"`

	// Order and Time are those of the last backup that read the path for this repository, or zero if that is unknown.
	Order time.Time `cbor:"3,keyasint,omitzero"`
	Time  time.Time `cbor:"4,keyasint,omitzero"`

	Missing bool `cbor:"5,keyasint,omitempty"` // there was no earlier copy to carry over
	Partial bool `cbor:"6,keyasint,omitempty"` // the entry stands for some of the paths below Path

	// MaybeNewer means that some or all of the copy may have been read after Order, for example by an interrupted backup.
	MaybeNewer bool `cbor:"7,keyasint,omitempty"`
}

// Reason says why a backup did not read a path. A reader treats an unknown value like [Unreadable].
type Reason string

// The reasons.
const (
	Unreadable  Reason = ""
	NotMounted  Reason = "not mounted"
	InUse       Reason = "in use"
	NoRoom      Reason = "no room"
	Omitted     Reason = "left out"    // the path only leads to files that are stored elsewhere
	Interrupted Reason = "interrupted" // the snapshot is a checkpoint
)

// Alert records that many files of a source looked encrypted.
type Alert struct {
	Files int       `cbor:"1,keyasint"`
	Time  time.Time `cbor:"2,keyasint"` // of the backup that raised the alert

	// These fields describe the last snapshot before the first sign, which may be at another target.
	BeforeID    string    `cbor:"3,keyasint"`
	BeforeOrder time.Time `cbor:"4,keyasint"`
	BeforeTime  time.Time `cbor:"5,keyasint"`
}

// UnreadAt returns the innermost entry of s.Unread that covers name. If there is none, then the backup has read name
// itself, and the result has the order and time of s.
func (s *Snapshot) UnreadAt(name string) (u Unread, unread bool) {
	for _, u := range slices.Backward(s.Unread) {
		if subpath.Within(u.Path, name) {
			return u, true
		}
	}
	return Unread{Path: name, Order: s.Order().UTC(), Time: s.Time.UTC()}, false
}

// maxUnread limits [Exceptions.Unread], because every listing downloads every snapshot.
const maxUnread = 100

// DateUnread turns the paths that a scan did not read into the list for its snapshot. The content of these paths comes
// from parent, which may be nil, and so do their dates.
func DateUnread(found []Unread, parent *Snapshot) []Unread {
	byPath := make(map[string]Unread, len(found))
	for _, u := range found {
		if parent != nil {
			earlier, unread := parent.UnreadAt(u.Path)
			u.Order, u.Time = earlier.Order, earlier.Time
			u.MaybeNewer = !u.Partial && (earlier.Partial || earlier.MaybeNewer)

			// The parent may have stored what lies in a bare mount point, which is no copy of the disk.
			u.Missing = u.Missing || (unread && earlier.Missing && !earlier.Partial && earlier.Path == u.Path)
		}

		// A path is listed again if its earlier copy turns out to be lost.
		if first, listed := byPath[u.Path]; listed && u.Reason == Unreadable {
			u.Reason = first.Reason
		}
		byPath[u.Path] = u
	}

	if parent != nil {
		inheritOlder(byPath, parent.Unread)
	}
	return collapseAndSort(byPath)
}

// WithLost returns e for a copy of its snapshot that lacks the contents of the given paths, because they were damaged.
func (e Exceptions) WithLost(names []string) Exceptions {
	byPath := make(map[string]Unread)
	for _, u := range e.Unread {
		byPath[u.Path] = u
	}
	for _, name := range names {
		byPath[name] = Unread{Path: name, Missing: true}
	}
	e.Unread = collapseAndSort(byPath)
	return e
}

// collapseAndSort sorts the entries, after collapsing them until there are at most maxUnread.
func collapseAndSort(byPath map[string]Unread) []Unread {
	for len(byPath) > maxUnread {
		collapseDeepest(byPath)
	}
	return slices.SortedFunc(maps.Values(byPath), func(a, b Unread) int { return cmp.Compare(a.Path, b.Path) })
}

// inheritOlder adds the parent's entries that lie inside an unread directory, because they are older than the rest of it.
func inheritOlder(byPath map[string]Unread, parent []Unread) {
	for _, earlier := range parent {
		if _, listed := byPath[earlier.Path]; listed {
			continue
		}
		for dir := earlier.Path; dir != path.Dir(dir); {
			dir = path.Dir(dir)
			outer, listed := byPath[dir]
			if !listed {
				continue
			}

			// A checkpoint may already have read the path again.
			if outer.Reason == Interrupted {
				earlier.Reason, earlier.Partial = Interrupted, true
			}
			byPath[earlier.Path] = earlier
			break
		}
	}
}

// collapseDeepest replaces the deepest entries with entries for their directories, each of which has the oldest date of
// those that it stands for. Disks stay listed for as long as possible, because the user acts on them by name.
func collapseDeepest(byPath map[string]Unread) {
	depth := func(u Unread) int {
		if u.Path == "/" {
			return 0
		}
		if u.Reason == NotMounted {
			return strings.Count(u.Path, "/")
		}
		return strings.Count(u.Path, "/") + 1<<16
	}
	deepest := 0
	for _, u := range byPath {
		deepest = max(deepest, depth(u))
	}

	for _, name := range slices.Sorted(maps.Keys(byPath)) {
		u := byPath[name]
		if depth(u) != deepest {
			continue
		}
		delete(byPath, name)
		u.Path, u.Partial = path.Dir(name), true
		if other, listed := byPath[u.Path]; listed {
			u.Reason, u.Partial = other.Reason, other.Partial
			u.MaybeNewer = !other.Partial
			u.Missing = u.Missing || other.Missing
			if other.Order.Before(u.Order) {
				u.Order, u.Time = other.Order, other.Time
			}
		}
		byPath[u.Path] = u
	}
}

// Without returns e for a copy of its snapshot from which the path name has been removed.
func (e Exceptions) Without(name string) Exceptions {
	e.Unread = slices.DeleteFunc(slices.Clone(e.Unread), func(u Unread) bool { return subpath.Within(name, u.Path) })
	e.Mounts = slices.DeleteFunc(slices.Clone(e.Mounts), func(mount string) bool { return subpath.Within(name, mount) })
	return e
}

// Equal reports whether e and other would be stored identically.
func (e Exceptions) Equal(other Exceptions) bool {
	a, errA := store.Encoding.Marshal(e.document())
	b, errB := store.Encoding.Marshal(other.document())
	return errA == nil && errB == nil && bytes.Equal(a, b)
}

// exceptionsDoc is [Exceptions] as it is stored. Paths are byte strings, because they may not be UTF-8.
type exceptionsDoc struct {
	Unread     []unreadDoc     `cbor:"1,keyasint,omitempty"`
	Mounts     [][]byte        `cbor:"2,keyasint,omitempty"`
	Succession []successionDoc `cbor:"3,keyasint,omitempty"`
	Alert      *Alert          `cbor:"4,keyasint,omitempty"`
	Dismissed  time.Time       `cbor:"5,keyasint,omitzero"`
	Changed    int64           `cbor:"6,keyasint,omitempty"`
}

type unreadDoc struct {
	Name []byte `cbor:"1,keyasint"`
	Unread
}

func (e Exceptions) document() *exceptionsDoc {
	d := &exceptionsDoc{Succession: e.Succession.documents(), Alert: e.Alert, Dismissed: e.Dismissed.UTC(), Changed: e.ChangedMeanwhile}
	for _, u := range e.Unread {
		d.Unread = append(d.Unread, unreadDoc{[]byte(u.Path), u})
	}
	for _, name := range e.Mounts {
		d.Mounts = append(d.Mounts, []byte(name))
	}
	return d
}

func (d *exceptionsDoc) decode() Exceptions {
	x := Exceptions{Succession: successionOf(d.Succession), Alert: d.Alert, Dismissed: d.Dismissed, ChangedMeanwhile: d.Changed}
	for _, u := range d.Unread {
		u.Path = rooted(u.Name)
		x.Unread = append(x.Unread, u.Unread)
	}
	slices.SortStableFunc(x.Unread, func(a, b Unread) int { return cmp.Compare(a.Path, b.Path) })
	for _, name := range d.Mounts {
		x.Mounts = append(x.Mounts, rooted(name))
	}
	return x
}

// rooted cleans a stored path, so that a forged one cannot lead out of the source.
func rooted(name []byte) string { return path.Clean("/" + string(name)) }
