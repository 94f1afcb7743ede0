package durable

import "os"

// A browser has no file system. This file exists so that recover.html compiles.

func OtherOwner(string) (uid, gid int)           { return 0, 0 }
func SyncOpenDir(f *os.File) error               { return f.Sync() }
func setOwner(*os.File, *os.Root, string)        {}
func rename(dir *os.Root, from, to string) error { return dir.Rename(from, to) }
