package durable

import "os"

// A browser has no file system. This file exists so that recover.html compiles.

func OtherOwner(string) (uid, gid int) { return 0, 0 }
func SyncNames(f *os.File) error       { return f.Sync() }
func keepGroup(*os.File, string)       {}
func rename(from, to string) error     { return os.Rename(from, to) }
