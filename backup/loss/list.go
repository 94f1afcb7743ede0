package loss

import (
	"context"
	"path"
	"slices"
	"strings"
	"time"

	"coffer/backup/tree"
)

// The limits. docs/RESTORE.md states them for users.
const (
	// minForLoss is the number of garbled files that open a loss. As many deleted files do so if they were half of the
	// source, or are hidden.
	minForLoss = 10

	manyPersonal = 50  // deleted documents, photos, films and songs that open a loss
	manyGone     = 100 // gone files of any kind that set a pin

	day           = 24 * time.Hour
	personalAge   = 7 * day   // a younger file may be a download, or a photo that was sorted out
	pinEvery      = day       // manyGone sets at most one pin in this time
	goneWindow    = time.Hour // how long a file stays in the list
	garbledWindow = 30 * day

	mostEdited = 10 * manyGone // more edited files in the list would change nothing
)

// personalTypes are the extensions of documents, photos, films and songs.
var personalTypes = strings.Fields(`
	.pdf .doc .docx .xls .xlsx .ppt .pptx .odt .ods .odp .pages .numbers .rtf .txt .md .tex .epub .eml
	.jpg .jpeg .heic .heif .png .gif .webp .avif .tif .tiff .psd .xcf .arw .cr2 .cr3 .dng .nef .orf .pef .raf .rw2
	.mp4 .mov .m4v .avi .mkv .mts .mp3 .m4a .flac .ogg .opus .wav`)

// isPersonal reports whether a file is a document, photo, film or song that has not changed for a week.
func isPersonal(g Gone, now time.Time) bool {
	old := g.ctime != 0 && now.Sub(time.Unix(g.ctime, 0)) > personalAge
	return old && slices.Contains(personalTypes, strings.ToLower(path.Ext(g.Path)))
}

// list contains the counted files of a source that have gone recently, each path once. Its times are those of
// [snapshot.Snapshot.Order].
type list []item

// item is a gone file in a [list].
type item struct {
	Path     []byte    `cbor:"1,keyasint"`
	Kind     Kind      `cbor:"2,keyasint"`
	Content  content   `cbor:"3,keyasint"`
	Personal bool      `cbor:"4,keyasint,omitempty"` // see isPersonal
	Missing  bool      `cbor:"5,keyasint,omitempty"` // its name is gone, too
	Had      time.Time `cbor:"6,keyasint"`           // the last backup that had it
	Of       int64     `cbor:"7,keyasint"`           // number of files in that backup
	Went     time.Time `cbor:"8,keyasint"`           // the first backup without it
	Files    int64     `cbor:"9,keyasint"`           // 1, unless the item stands for directories that cannot be read
}

// newItem describes a file that old has, and that fresh has lost.
func newItem(g Gone, old, fresh Side) item {
	return item{
		Path:     []byte(g.Path),
		Kind:     g.Kind,
		Content:  g.content,
		Personal: isPersonal(g, fresh.Time),
		Missing:  g.missing,
		Had:      old.Order().UTC(),
		Of:       old.Stats.Files,
		Went:     fresh.Order().UTC(),
		Files:    1,
	}
}

// recent reports whether the file went in the last hour.
func (i item) recent(now time.Time) bool { return now.Sub(i.Went) <= goneWindow }

// expired reports whether the file has been in the list for long enough.
func (i item) expired(now time.Time) bool {
	if i.Kind == Garbled {
		return now.Sub(i.Went) > garbledWindow
	}
	return !i.recent(now)
}

// update returns the list after a comparison. It adds those of gone that have not moved, and removes the files that
// have returned.
func (l list) update(ctx context.Context, c *comparison, gone []Gone) (list, error) {
	if len(gone)+len(l) == 0 {
		return l, nil
	}

	arrived := newSearch(c.fresh.Key)
	listed := make(map[string]item, len(l))
	for _, i := range l {
		arrived.want(i.Content)
		listed[string(i.Path)] = i
	}
	for _, g := range gone {
		arrived.want(g.content)
	}

	// Compared with the backup of another machine, files seem to arrive that have been here for long.
	mayReturn := !c.inherited

	// If a sound file has arrived at a listed path, the listed file counts only as edited.
	err := c.eachArrival(ctx, func(name string, e *tree.Entry) {
		arrived.see(name, e)
		if i, ok := listed[name]; ok && mayReturn && !hasNoise(e) {
			i.Kind = Edited
			listed[name] = i
		}
	})
	if err != nil {
		return l, err
	}

	// A listed file has returned if its content has arrived at any path.
	for name, i := range listed {
		if mayReturn && arrived.has(i.Content) {
			delete(listed, name)
		}
	}

	// Add the files that have gone now. A garbled file keeps its item, which names the last backup with a sound
	// version.
	for _, g := range gone {
		moved := g.Kind != Garbled && arrived.has(g.content)
		if listed[g.Path].Kind != Garbled && !moved {
			listed[g.Path] = newItem(g, c.old, c.fresh)
		}
	}
	return listOf(listed), nil
}

// listOf returns items, oldest first. It drops the newest edited files, so that the list stays small if a program
// rewrites a whole library.
func listOf(items map[string]item) list {
	l := make(list, 0, len(items))
	for _, i := range items {
		l = append(l, i)
	}
	slices.SortFunc(l, func(a, b item) int {
		if byTime := a.Went.Compare(b.Went); byTime != 0 {
			return byTime
		}
		return slices.Compare(a.Path, b.Path)
	})

	edited := 0
	return slices.DeleteFunc(l, func(i item) bool {
		if i.Kind != Edited {
			return false
		}
		edited++
		return edited > mostEdited
	})
}

// deleted returns the deleted files.
func (l list) deleted() (gone []*Gone) {
	for _, i := range l {
		if i.Kind == Deleted {
			gone = append(gone, &Gone{Path: string(i.Path), content: i.Content})
		}
	}
	return gone
}

// markMoved lets deleted files count as edited, because they are somewhere else. They stay in the list, so that their
// backups are kept until their new place is backed up.
func (l list) markMoved(paths map[string]bool) {
	for n, i := range l {
		if i.Kind == Deleted && paths[string(i.Path)] {
			l[n].Kind = Edited
		}
	}
}

// tally is the sum of a list.
type tally struct {
	recent      int64 // files of any kind that went in the last hour
	deleted     int64
	personal    int64 // of the deleted files
	garbled     int64
	absent      int64
	filesBefore int64 // the most files that the source had before a deletion
}

func (l list) tally(now time.Time) (t tally) {
	for _, i := range l {
		if i.recent(now) {
			t.recent += i.Files
		}

		switch i.Kind {
		case Garbled:
			t.garbled += i.Files
		case Absent:
			t.absent += i.Files
		case Deleted:
			t.deleted += i.Files
			t.filesBefore = max(t.filesBefore, i.Of)
			if i.Personal {
				t.personal++
			}
		}
	}
	return t
}
