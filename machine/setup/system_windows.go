package setup

import "os"

// homeExcludes is excluded from the backup of a home folder: caches, the copy of coffer.exe, and files that Windows keeps
// locked. The fonts that the user has installed are among the caches.
var homeExcludes = []string{"/AppData/Local/Temp/", "/AppData/Local/coffer/", "/AppData/Local/Microsoft/Windows/*",
	"!/AppData/Local/Microsoft/Windows/Fonts/", "/NTUSER.DAT*", "/ntuser.dat*"}

// checkReadable returns an error if this user cannot read path.
func checkReadable(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return f.Close()
}

// checkWritable returns an error if this user cannot write to path.
func checkWritable(path string) error {
	f, err := os.CreateTemp(path, "coffer")
	if err != nil {
		return err
	}
	_ = f.Close() // nothing was written
	return os.Remove(f.Name())
}
