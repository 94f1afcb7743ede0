//go:build !linux

package osfs

// HoldLog takes no lock on this system, so a backup of a busy SQLite database needs more attempts.
func (d *Dir) HoldLog(string) (release func()) { return func() {} }
