package room

import (
	"fmt"
	"strings"

	"coffer/internal/config"
	"coffer/internal/human"
)

// OtherKeyNote explains [Loss.OtherKey] to the user.
const OtherKeyNote = "Backups with different keys cannot be compared, so the newer ones may have some of these files."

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
	add(l.Gone, "file", "no longer on this computer")
	add(l.Versions, "earlier version", "of changed files")
	add(l.Unchanged, "file", "still on this computer")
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
	if l.OtherKey {
		lines = append(lines, OtherKeyNote)
	}
	return lines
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
