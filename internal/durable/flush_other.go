//go:build windows || js

package durable

import "os"

// NeedsFlush returns false. Only an administrator may flush a volume of Windows, and Windows does not delay the writes
// to a removable disk.
func NeedsFlush(*os.File) bool { return false }

// OnFUSE returns false, because these systems have no FUSE.
func OnFUSE(*os.File) bool { return false }

func syncFS(*os.File) error { return nil }
