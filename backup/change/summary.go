package change

import (
	"cmp"
	"path"

	"coffer/internal/subpath"
)

// Warning thresholds, in files.
const (
	manyDeleted     = 50
	manyEncrypted   = 10
	minFilesForHalf = 10 // losing half of a tiny folder is everyday work
)

// Summary counts the files that differ between two snapshots. Each file is in one count only, so a file that was
// encrypted under a new name is neither deleted nor added.
type Summary struct {
	Counts // of all files

	// Visible ignores the directories that programs manage, such as hidden ones. Their files come and go all the
	// time, so they cause a warning only when half of the whole folder is affected.
	Visible Counts

	// Sample has the first of the files that Visible counts as deleted. A [Journal] does not store their names.
	Sample []DeletedFile `json:"-"`

	// lostFromPool counts the files that have vanished with a disk of a storage pool, by directory. They do not count as
	// deleted. Only a backup can tell.
	lostFromPool map[string]int
}

// sampleSize limits [Summary.Sample].
const sampleSize = 200

// DeletedFile is a file that the newer snapshot lacks, or has with zero bytes.
type DeletedFile struct {
	Path string // inside the source
	Size int64  // in the older snapshot
}

// Counts are numbers of files. Anything that is not a directory counts as a file.
type Counts struct {
	Added     int
	Changed   int
	Deleted   int
	Moved     int
	Encrypted int // turned into random bytes, or replaced by a file with the same name plus a common suffix

	// Emptied counts the files that were cut to zero bytes. They are also counted as if they had disappeared.
	Emptied int

	// Total estimates the files of the older snapshot. It includes some directories, which are not worth reading.
	Total int

	// Folder is the deepest directory that contained all deleted files, as a path inside the source, such as "/Photos".
	Folder string
}

// Differs reports whether any file differs.
func (s Summary) Differs() bool {
	return s.Added+s.Changed+s.Deleted+s.Moved+s.Encrypted+len(s.lostFromPool) > 0
}

// LooksEncrypted reports whether enough files show signs of encryption to suspect ransomware.
func (s Summary) LooksEncrypted() bool {
	return s.Visible.Encrypted >= manyEncrypted || s.isHalf(s.Encrypted)
}

// MostlyDeleted reports whether at least half of the folder is gone.
func (s Summary) MostlyDeleted() bool { return s.isHalf(s.Deleted) || s.MostVisibleDeleted() }

// MostVisibleDeleted is like [Summary.MostlyDeleted], but ignores the directories that programs manage.
func (s Summary) MostVisibleDeleted() bool { return s.Visible.isHalf(s.Visible.Deleted) }

// ManyDeleted reports whether the deletion is large enough to tell the user.
func (s Summary) ManyDeleted() bool { return s.Visible.Deleted >= manyDeleted || s.MostlyDeleted() }

// Deletion returns the file counts to show in a mass deletion warning. Normally they ignore hidden and
// application-managed directories; see [Summary.Visible]. If at least half of all files are gone, they include those
// too.
func (s Summary) Deletion() Counts {
	if s.isHalf(s.Deleted) {
		return s.Counts
	}
	return s.Visible
}

// Fate says what has happened to the files that count as deleted: "deleted", "emptied" or "deleted or emptied".
func (c Counts) Fate() string {
	switch {
	case c.Emptied == 0:
		return "deleted"
	case c.Emptied < c.Deleted:
		return "deleted or emptied"
	}
	return "emptied"
}

func (c Counts) isHalf(files int) bool { return files >= minFilesForHalf && 2*files >= c.Total }

// add adds the given counts to c, leaving c.Total unchanged. It sets c.Folder to the common ancestor of both folders.
func (c *Counts) add(more Counts) {
	c.Added += more.Added
	c.Changed += more.Changed
	c.Deleted += more.Deleted
	c.Moved += more.Moved
	c.Emptied += more.Emptied
	c.Encrypted += more.Encrypted
	c.Folder = commonFolder(c.Folder, more.Folder)
}

// commonFolder returns the deepest directory that contains a and b. An empty argument is ignored.
func commonFolder(a, b string) string {
	if a == "" || b == "" {
		return cmp.Or(a, b)
	}
	for !subpath.Within(a, b) {
		a = path.Dir(a)
	}
	return a
}
