package appbackup

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"coffer/internal/durable"
)

// maxListingLag is how long a drive may take to list a change.
const maxListingLag = time.Hour

// change is a Put or Delete made by this phone, timestamped by the phone's clock.
type change struct {
	Object
	Deleted bool `json:",omitempty"`
}

// recentChanges is a JSON Lines log of the last hour's changes, which compensates for stale listings. If a power
// failure corrupts a line, the drive's listing still shows that change within an hour.
type recentChanges struct{ file string }

// load returns the latest change to each object, oldest first, skipping corrupt lines and changes older than
// maxListingLag. It also compacts the file to the lines it returns.
func (r recentChanges) load() ([]change, error) {
	content, err := os.ReadFile(r.file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("reading the recent changes: %w", err)
	}

	// Read from the end, so that the last change of each object is found first.
	var changes []change
	var lines [][]byte
	seen := make(map[string]bool)
	for _, line := range slices.Backward(slices.Collect(bytes.Lines(content))) {
		var c change
		whole := bytes.HasSuffix(line, []byte("\n")) && json.Unmarshal(line, &c) == nil
		if whole && !seen[c.ID] && time.Since(c.Time).Abs() <= maxListingLag {
			changes = append(changes, c)
			lines = append(lines, line)
		}
		seen[c.ID] = true
	}
	slices.Reverse(changes)
	slices.Reverse(lines)

	if kept := bytes.Join(lines, nil); len(kept) < len(content) {
		if err := durable.WriteFile(r.file, kept, 0o600); err != nil {
			return nil, fmt.Errorf("compacting the recent changes: %w", err)
		}
	}
	return changes, nil
}

func (r recentChanges) add(c change) error {
	file, err := os.OpenFile(r.file, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return fmt.Errorf("recording a change: %w", err)
	}

	writeErr := json.NewEncoder(file).Encode(c)
	if err := errors.Join(writeErr, file.Close()); err != nil {
		return fmt.Errorf("recording a change: %w", err)
	}
	return nil
}
