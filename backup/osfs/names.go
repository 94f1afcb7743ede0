package osfs

import (
	"fmt"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/cases"
	"golang.org/x/text/unicode/norm"

	"coffer/backup/tree"
)

// HasOwners is true if the system stores owners and modes of files as Unix does.
const HasOwners = runtime.GOOS != "windows"

// Naming says which names a file system can store. The file system decides, not the operating system:
// Linux also writes exFAT disks.
type Naming int

const (
	// AnyName stores every name.
	AnyName Naming = iota
	// NoCase ignores case and Unicode forms, and stores only UTF-8, as macOS does.
	NoCase
	// Restricted also forbids some characters and names, as exFAT and Windows do.
	Restricted
)

// Naming finds out which names the file system of the directory can store. It tries with a temporary file called probe.
func (d *Dir) Naming(probe string) Naming {
	if runtime.GOOS == "windows" {
		return Restricted
	}

	// The temporary file changes the time of the directory.
	var before tree.Entry
	if d.Stat("", &before) == nil && d.Details("", &before) == nil {
		defer d.Apply("", &before)
	}

	// A restore that was killed may have left the file.
	_ = d.Remove(probe)
	f, err := d.Create(probe)
	if err != nil {
		// Writing the files will fail, too.
		return AnyName
	}
	defer f.Close()

	// A restricted file system refuses the colon. If case is ignored, the name in capitals leads to the file, too.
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

// Fit returns the names under which a file system can store the files of one directory. It calls naming only if some
// names are unusual.
//
// As in a URL, % and two hexadecimal digits replace each byte that is not allowed. If two names differ only in case,
// the first one in byte order stays. In the second one, the first bytes are also replaced, until the names differ:
// README stays, and readme becomes %72eadme.
func Fit(names []string, naming func() Naming) []string {
	fit := fitAll(names, Restricted)
	if slices.Equal(fit, names) {
		return names
	}

	switch naming() {
	case AnyName:
		return names
	case NoCase:
		return fitAll(names, NoCase)
	}
	return fit
}

// fitAll returns a different name for each of names, which a file system with the naming n can store.
func fitAll(names []string, n Naming) []string {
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

// Key returns the same string for two names if the file system takes them for the same name. So if n ignores case,
// README and readme have the same key.
func (n Naming) Key(name string) string {
	if n == AnyName {
		return name
	}
	return fold(name)
}

// fold removes differences of case and of Unicode forms.
func fold(name string) string {
	for i := range len(name) {
		if name[i] >= utf8.RuneSelf {
			return cases.Fold().String(norm.NFC.String(name))
		}
	}
	return strings.ToLower(name)
}

// FitPath turns an absolute path of any system into a relative one that this system can store:
// C:/Users/anna becomes C/Users/anna.
func FitPath(name string) string {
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

// portNumbers follow COM and LPT in further names of devices.
var portNumbers = []string{"0", "1", "2", "3", "4", "5", "6", "7", "8", "9", "¹", "²", "³"}

// isReserved reports whether Windows takes a name for a device.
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
