package osfs

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"golang.org/x/text/cases"
	"golang.org/x/text/unicode/norm"

	"coffer/backup/tree"
)

// HasOwners is true if the system stores owners and modes of files as Unix does.
const HasOwners = runtime.GOOS != "windows"

// Naming describes which file names a file system can store. This depends on the file system rather than the OS,
// since Linux can write to exFAT too.
type Naming int

const (
	// AnyName stores every name.
	AnyName Naming = iota
	// NoCase ignores case and Unicode forms, and stores only UTF-8, as macOS does.
	NoCase
	// Restricted also forbids some characters and names, as exFAT and Windows do.
	Restricted
)

// Naming detects which file names the directory's file system allows. To find out, it may create a temporary file with
// the given name.
func (d *Dir) Naming(probe string) Naming {
	if runtime.GOOS == "windows" {
		return Restricted
	}

	// The temporary file changes the time of the directory.
	var before tree.Entry
	if d.Stat("", &before) == nil && d.Details("", &before) == nil {
		defer func() { _ = d.Apply("", &before) }()
	}

	// A restore that was killed may have left the file.
	_ = d.Remove(probe)
	f, err := d.Create(probe)
	if err != nil {
		// Writing the files will fail, too.
		return AnyName
	}
	defer f.Close()

	// A restricted file system rejects the colon, and a case-insensitive one finds the file by its uppercase name.
	forbidden := probe + ":"
	if d.Rename(probe, d, forbidden) != nil {
		// If this fails, the restore removes the file later.
		_ = d.Remove(probe)
		return Restricted
	}
	defer d.Remove(forbidden)
	if d.Stat(strings.ToUpper(forbidden), new(tree.Entry)) == nil {
		return NoCase
	}
	return AnyName
}

// EscapeNames maps the names in one directory to names that the file system can store. The callback returns the file
// system's naming rules, and is called only if some name is not portable.
//
// Disallowed bytes are percent-encoded as in a URL. If two names differ only in case, the first in byte order is
// kept, and leading bytes of the second are encoded until the names differ: README stays, and readme becomes
// %72eadme.
func EscapeNames(names []string, naming func() Naming) []string {
	fit := escapeAll(names, Restricted)
	if slices.Equal(fit, names) {
		return names
	}

	switch naming() {
	case AnyName:
		return names
	case NoCase:
		return escapeAll(names, NoCase)
	}
	return fit
}

// escapeAll percent-encodes the given file names so that they are valid under the naming rules n, and remain distinct
// when case and Unicode normalization are ignored.
func escapeAll(names []string, n Naming) []string {
	all := make([]string, len(names))
	taken := make(map[string]bool, len(names))
	for i, name := range names {
		fit := escape(name, n)

		// While the name is taken, escape one more byte at its start. If that does not help, append percent signs.
		for k := 1; taken[fold(fit)] && k <= len(name); k++ {
			fit = hex(name[:k]) + escape(name[k:], n)
		}
		for taken[fold(fit)] {
			fit += "%"
		}
		taken[fold(fit)] = true
		all[i] = fit
	}
	return all
}

// maxName is the length of the longest name that common file systems store: in bytes on Linux, and in UTF-16 units on Windows.
const maxName = 255

// IsTooLong reports whether the directory's file system refuses name because of its length. d is nil if the directory does not
// exist yet.
func (d *Dir) IsTooLong(name string) bool {
	switch {
	case len(name) <= maxName:
		return false
	case runtime.GOOS == "windows":
		return len(utf16.Encode([]rune(name))) > maxName
	}
	return d == nil || errors.Is(d.Stat(name, new(tree.Entry)), ErrNameTooLong)
}

// ShortenName returns a name that fits common file systems, or name itself if it does. The result keeps the start and the
// extension, and has a hash of the whole name in between, so that it is distinct and the same in each restore.
func ShortenName(name string) string {
	const maxStart, maxExtension = 200, 16
	if len(name) <= maxName {
		return name
	}

	extension := path.Ext(name)
	if len(extension) > maxExtension {
		extension = ""
	}
	sum := sha256.Sum256([]byte(name))
	return fmt.Sprintf("%s~%x%s", strings.ToValidUTF8(name[:maxStart], ""), sum[:8], extension)
}

// Key returns a string that is equal for names that the file system treats as the same, such as README and readme if
// n ignores case.
func (n Naming) Key(name string) string {
	if n == AnyName {
		return name
	}
	return fold(name)
}

// fold applies case folding and Unicode normalization.
func fold(name string) string {
	for i := range len(name) {
		if name[i] >= utf8.RuneSelf {
			return cases.Fold().String(norm.NFC.String(name))
		}
	}
	return strings.ToLower(name)
}

// EscapePath turns an absolute path of any system into a relative one that this system can store:
// C:/Users/anna becomes C/Users/anna.
func EscapePath(name string) string {
	// Clean removes "..", which a forged snapshot may contain.
	names := strings.Split(path.Clean("/" + name)[1:], "/")
	names[0] = strings.TrimSuffix(names[0], ":")
	if runtime.GOOS == "windows" {
		for i, name := range names {
			names[i] = escape(name, Restricted)
		}
	}
	return filepath.Join(names...)
}

// reserved are names of devices. Windows also forbids them with an extension, such as NUL.txt.
var reserved = []string{"CON", "PRN", "AUX", "NUL", "CONIN$", "CONOUT$"}

// portNumbers are the suffixes that turn COM and LPT into device names.
var portNumbers = []string{"0", "1", "2", "3", "4", "5", "6", "7", "8", "9", "¹", "²", "³"}

// isReserved reports whether Windows treats name as a device.
func isReserved(name string) bool {
	stem, _, _ := strings.Cut(strings.ToUpper(name), ".")
	stem = strings.TrimRight(stem, " ")

	if strings.HasPrefix(stem, "COM") || strings.HasPrefix(stem, "LPT") {
		return slices.Contains(portNumbers, stem[3:])
	}
	return slices.Contains(reserved, stem)
}

// escape replaces the bytes that a file system does not allow in a name.
func escape(name string, n Naming) string {
	var b strings.Builder
	for i := 0; i < len(name); {
		r, size := utf8.DecodeRuneInString(name[i:])
		notUTF8 := r == utf8.RuneError && size == 1
		if notUTF8 || (n == Restricted && isRestricted(name, i, r)) {
			b.WriteString(hex(name[i : i+size]))
		} else {
			b.WriteString(name[i : i+size])
		}
		i += size
	}
	return b.String()
}

// isRestricted reports whether Windows forbids the character r at the offset i of name.
func isRestricted(name string, i int, r rune) bool {
	forbidden := r < ' ' || strings.ContainsRune(`<>:"/\|?*`, r)
	badEnd := i == len(name)-1 && (r == '.' || r == ' ')
	beginsDevice := i == 0 && isReserved(name)
	return forbidden || badEnd || beginsDevice
}

// hex writes each byte of s as % and two hexadecimal digits.
func hex(s string) string {
	var b strings.Builder
	for _, c := range []byte(s) {
		fmt.Fprintf(&b, "%%%02X", c)
	}
	return b.String()
}
