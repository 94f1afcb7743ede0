//go:build !linux && !darwin && !freebsd

package osfs

// These systems have neither setuid programs nor device files, so they need no mount options against them.

func isNosuid(handle) bool { return false }

func isNodev(handle) bool { return false }
