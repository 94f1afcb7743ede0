package report

import (
	"fmt"
	"time"

	"coffer/internal/advice"
	"coffer/internal/human"
)

// KeepUnpluggedAdvice accompanies a request to connect a disk without which the user cannot get their files back. The disk is
// safe from an attack that no backup has seen yet, and only the user can tell whether that is why they want the files.
const KeepUnpluggedAdvice = "If your files will not open, that may be ransomware: leave the disk unplugged until this computer is clean."

// Gap is a known reason why a result may be missing files or contain outdated ones. A result with a gap is reported
// as incomplete.
type Gap struct {
	Kind GapKind     `json:"kind"`
	Text string      `json:"text"`           // one or more full sentences
	Hint advice.Hint `json:"hint,omitempty"` // what to do, if there is a remedy

	// Paths lists the files or directories that damage has kept from being restored, of which Text shows only a few, or
	// the one that the backup did not read, or the folder from which files were deleted.
	Paths []string `json:"paths,omitempty"`

	// Time is when a backup last read such a path, if that is known.
	Time time.Time `json:"time,omitzero"`
}

// GapKind classifies gaps by what the user should do about them. Its values appear in JSON output, and scripts depend
// on them.
type GapKind string

// Something is missing from the backups.
const (
	Unfinished  GapKind = "unfinished"   // the backup was interrupted
	NoBackup    GapKind = "no backup"    // a source has no backup
	NeverSaved  GapKind = "never saved"  // no backup could read a file
	NotMounted  GapKind = "not mounted"  // the backup lacks the files of a disk that was not mounted
	Outdated    GapKind = "outdated"     // the backup has an earlier one's copy of a path; this is only ever a note
	Damage      GapKind = "damage"       // objects at a target are damaged or missing
	Degraded    GapKind = "degraded"     // parity has repaired damage; this is only ever a note
	Unstable    GapKind = "unstable"     // a file was changing or unreadable during the backup; this is only ever a note
	NewerFormat GapKind = "newer coffer" // a backup or a setting needs a newer coffer
)

// Another snapshot may be a better choice.
const (
	Newer       GapKind = "newer"         // it has newer files
	LaterWork   GapKind = "later work"    // its other versions were put in a separate folder; this is only ever a note
	Unrestored  GapKind = "unrestored"    // a previous machine made it, and its successor has not restored it
	Deleted     GapKind = "deleted"       // it has files that were deleted afterwards
	Ransomware  GapKind = "ransomware"    // it has the originals of files that look encrypted
	Offline     GapKind = "offline"       // its target is unreachable
	NoAccessKey GapKind = "no access key" // its bucket needs an access key, or one with more permissions
	ReplacedKey GapKind = "replaced key"  // only a newer key opens it
	Unconfirmed GapKind = "unconfirmed"   // it may be an attacker's, and nobody was there to decide
)

// The operation has left something undone.
const (
	NotRead        GapKind = "not read"        // a file or a backup could not be read this time
	NotWritten     GapKind = "not written"     // a file could not be restored
	Skipped        GapKind = "skipped"         // files were not restored, because restoring them in place would do harm
	NothingMissing GapKind = "nothing missing" // a restore of missing files has found none
	Blocked        GapKind = "blocked"         // a restore would refuse to start, for lack of space or because of open files
	Private        GapKind = "private"         // a new directory or a copy is closed to other users; this is only ever a note
	Failed         GapKind = "failed"          // any other step has failed
)

// Detection describes a mass deletion or a ransomware alert.
type Detection struct {
	Kind   GapKind // [Deleted] or [Ransomware]
	Text   string  // one or more full sentences
	Folder string  // written like the name of a source, such as "~/Photos"
	Before string  // ID of the last snapshot that is not affected
}

// Equal reports whether g and other have the same kind, text and hint.
func (g Gap) Equal(other Gap) bool { return g.key() == other.key() }

// gapKey is the comparable form of a gap.
type gapKey struct {
	kind       GapKind
	text, hint string
}

func (g Gap) key() gapKey { return gapKey{g.Kind, g.Text, g.Hint.String()} }

// Distinct returns the given warnings without duplicates, in their original order. Several targets or folders may
// report the same warning.
func Distinct(gaps []Gap) []Gap {
	var kept []Gap
	seen := make(map[gapKey]bool)
	for _, g := range gaps {
		if !seen[g.key()] {
			kept = append(kept, g)
		}
		seen[g.key()] = true
	}
	return kept
}

// UnstableNotes returns up to 20 warnings about restored files that were changing or unreadable during the backup.
// Each warning mentions both causes, because a snapshot records them with the same flag.
func UnstableNotes(paths ...string) (notes []Gap) {
	const maxNotes = 20

	for i, name := range paths[:min(len(paths), maxNotes)] {
		if i == maxNotes-1 && len(paths) > maxNotes {
			name = fmt.Sprintf("Each of %d more files", len(paths)-i)
		}
		notes = append(notes, Gap{
			Kind: Unstable,
			Text: name + " was changing or unreadable during this backup, so it may be inconsistent or out of date.",
			Hint: advice.Say("If it does not work, restore a version from a time when it was not in use."),
		})
	}
	return notes
}

// BusyBucketNote says that n objects of the source, which is a bucket, changed while it was backed up.
func BusyBucketNote(source string, n int64) Gap {
	return Gap{
		Kind: Unstable,
		Text: fmt.Sprintf("%s in %s changed or vanished during this backup, so it may have one object without another that belongs to it.",
			human.Count(n, "object"), source),
		Hint: advice.Say("A backup is consistent if the application does not write while it runs."),
	}
}
