package keyring

import (
	"os"
	"path/filepath"
	"strings"
	"time"
)

// triedFile is in the state folder. It contains the id of the backup key for which the owner has entered the paper key
// correctly.
const triedFile = "paper.tried"

// RememberPaper records in the state folder dir that the owner has entered the paper key that opens p.
func RememberPaper(dir string, p Profile) error {
	return save(dir, triedFile, []byte(p.KeyID+"\n"))
}

// PaperTried returns when [RememberPaper] was last called for this key; zero if never.
func PaperTried(dir string, p Profile) time.Time {
	file := filepath.Join(dir, triedFile)
	b, err := readBounded(file, maxPaper)
	if err != nil || strings.TrimSpace(string(b)) != p.KeyID { // a paper key of an earlier backup key does not count
		return time.Time{}
	}
	info, err := os.Stat(file)
	if err != nil {
		return time.Time{}
	}
	return info.ModTime()
}
