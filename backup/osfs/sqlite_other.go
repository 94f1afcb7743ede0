//go:build !linux

package osfs

// HoldLog keeps SQLite from overwriting the log of a database while a backup reads it, but only on Linux. Here it takes
// no lock, so a backup of a busy database needs more attempts.
func (d *Dir) HoldLog(string) (release func()) { return func() {} }
