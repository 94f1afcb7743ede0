//go:build windows || js

package durable

import "os"

// NeedsFlush reports whether [Flush] must write out the whole file system of a file to make a rename durable. It is
// always false here. Only an administrator may flush a volume of Windows, and Windows does not delay the writes to a
// removable disk.
func NeedsFlush(*os.File) bool { return false }

// OnFUSE reports whether a program provides the file system of a file. It is always false here, because these systems
// have no FUSE.
func OnFUSE(*os.File) bool { return false }

// syncFS exists so that [Flush] compiles. It is never called, because NeedsFlush is false.
func syncFS(*os.File) error { return nil }
