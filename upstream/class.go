package upstream

import "strings"

// IsArchiveClass reports whether objects of an S3 storage class must be restored before they can be read.
func IsArchiveClass(class string) bool {
	return strings.EqualFold(class, "GLACIER") || strings.EqualFold(class, "DEEP_ARCHIVE")
}
