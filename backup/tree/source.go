package tree

import "io"

// SourceDir is an open directory of a source: the file system, a bucket, or the output of a command. It must be safe
// for concurrent use.
type SourceDir interface {
	// Names lists the directory in byte order.
	Names() ([]string, error)
	// Stat describes a name without following it. "" is the directory itself. If Size, Mtime, Ctime
	// and Inode are as in the last backup, the file is not read again. So a source without inodes must
	// set Inode to a number that changes with the content. Device identifies the file system. If the
	// name does not exist, the error is fs.ErrNotExist.
	Stat(name string, e *Entry) error
	// Details adds the extended attributes, and the target of a symlink.
	Details(name string, e *Entry) error
	// Dir opens a directory.
	Dir(name string) (SourceDir, error)
	// File opens a file.
	File(name string) (SourceFile, error)
	Close() error
}

// SourceFile is an open file. It ends where Read returns io.EOF, whatever size Stat reported.
type SourceFile interface {
	io.ReadCloser
	// Stat describes the current file. If the results before and after reading differ, the file
	// changed during the read.
	Stat(e *Entry) error
	// Details adds the extended attributes.
	Details(e *Entry) error
}
