package setup

import "os"

// homeJunk is excluded from the backup of a home folder: caches, the copy of coffer.exe, and files that Windows keeps
// locked.
var homeJunk = []string{"/AppData/Local/Temp/", "/AppData/Local/coffer/", "/AppData/Local/Microsoft/Windows/",
	"/NTUSER.DAT*", "/ntuser.dat*"}

// readable returns an error if this user cannot read path.
func readable(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return f.Close()
}

// writable returns an error if this user cannot write to path.
func writable(path string) error {
	f, err := os.CreateTemp(path, "coffer")
	if err != nil {
		return err
	}
	_ = f.Close() // nothing was written
	return os.Remove(f.Name())
}
