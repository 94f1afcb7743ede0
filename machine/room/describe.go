package room

import (
	"fmt"
	"strings"

	"coffer/internal/config"
	"coffer/internal/human"
)

// Notes returns the reasons why less may be lost than l lists.
func (l Loss) Notes() (notes []string) {
	if l.OtherKey {
		notes = append(notes, "Backups with different keys cannot be compared, so the newer ones may have some of these files.")
	}
	if l.NoGateway {
		notes = append(notes, "The S3 gateway does not answer, so its buckets may still have some of these files.")
	}
	return notes
}

// lostFiles is one part of a [Loss], with its description.
type lostFiles struct {
	Files
	text string
}

func (l Loss) parts() (parts []lostFiles) {
	add := func(files Files, noun, rest string) {
		if files.Count > 0 {
			parts = append(parts, lostFiles{files, fmt.Sprintf("%s %s (%s)", human.Count(files.Count, noun), rest, human.Size(files.Bytes))})
		}
	}
	add(l.Gone, "file", "no longer "+l.Gone.Place())
	add(l.Versions, "earlier version", "of changed files")
	add(l.Unchanged, "file", "still "+l.Unchanged.Place())
	return parts
}

// Lines returns a line for each part of l.
func (l Loss) Lines() (lines []string) {
	for _, part := range l.parts() {
		lines = append(lines, "• "+part.text+": "+part.ListExamples())
	}
	if l.Unknown {
		lines = append(lines, "• any files in the parts of these backups that cannot be read now")
	}
	return append(lines, l.Notes()...)
}

// Summary describes l in one sentence.
func (l Loss) Summary() string {
	var texts []string
	for _, part := range l.parts() {
		texts = append(texts, part.text)
	}
	if l.Unknown {
		texts = append(texts, "files that cannot be listed")
	}
	if len(texts) == 0 {
		return "No file's content is lost."
	}
	return "You lose the backups of " + human.And(texts) + "."
}

// Place says where the originals of the files are or were.
func (f Files) Place() string {
	switch {
	case !f.inBuckets:
		return "on this computer"
	case f.onDisk:
		return "on this computer or in a bucket"
	}
	return "in a bucket"
}

// ListExamples lists the examples, with an ellipsis if there are more files.
func (f Files) ListExamples() string {
	var names []string
	for _, path := range f.Examples {
		names = append(names, human.Line(config.FolderName(path)))
	}
	if f.Count > len(f.Examples) {
		names = append(names, "...")
	}
	return strings.Join(names, ", ")
}
