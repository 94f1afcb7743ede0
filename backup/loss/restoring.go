package loss

import (
	"os"
	"time"

	"coffer/internal/durable"
)

// BeginRestore notes that a restore of the lost files begins. Until [Cache.EndRestore], this loss closes only if all
// its files are back, or if the user accepts it. Without Dir, nothing is noted.
//
// The note has a file of its own, because the service may write the state of the source at the same time.
func (c *Cache) BeginRestore(n Notice) error {
	if c.Dir == "" {
		return nil
	}
	if err := durable.MkdirAll(c.Dir, 0o700); err != nil {
		return err
	}
	return durable.WriteFile(c.restoreFile(n.Source), []byte(n.To.Format(time.RFC3339Nano)), 0o600)
}

// EndRestore removes the note of [Cache.BeginRestore].
func (c *Cache) EndRestore(n Notice) error {
	if c.Dir == "" {
		return nil
	}
	return os.RemoveAll(c.restoreFile(n.Source))
}

// Restoring reports whether a restore of this loss has begun, and has not ended. The loss may have widened since. A
// note that cannot be read counts as lost, like each file of the cache.
func (c *Cache) Restoring(n Notice) bool {
	if c.Dir == "" {
		return false
	}
	note, err := os.ReadFile(c.restoreFile(n.Source))
	if err != nil {
		return false
	}

	// The note may be left from an earlier loss.
	to, err := time.Parse(time.RFC3339Nano, string(note))
	return err == nil && to.After(n.From)
}

func (c *Cache) restoreFile(source string) string { return c.file(source) + "-restore" }
