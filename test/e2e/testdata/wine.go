package main

import _ "unsafe" // for go:linkname

// The tests add this file to coffer.exe. Wine 8 lacks the call with which os.RemoveAll and os.Root delete files. With
// this variable, Go deletes them as on older versions of Windows, and on FAT.
//
//go:linkname deleteFallback internal/syscall/windows.TestDeleteatFallback
var deleteFallback bool

func init() { deleteFallback = true }
