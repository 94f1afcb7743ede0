package tree

import "strings"

// TemporaryPrefix begins the name that a file has while a restore writes it.
const TemporaryPrefix = ".coffer-restore-"

// IsTemporary reports whether a name begins with [TemporaryPrefix].
func IsTemporary(name string) bool { return strings.HasPrefix(name, TemporaryPrefix) }
