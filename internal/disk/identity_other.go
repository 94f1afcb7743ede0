//go:build !linux

package disk

// FileSystemID identifies the file system that holds a directory on Linux, and returns "" on other systems.
func FileSystemID(string) string { return "" }
