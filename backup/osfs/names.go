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
	var before tree.Entry
	if d.Stat("", &before) == nil && d.Details("", &before) == nil {
		defer d.Apply("", &before) // the temporary file changes the time of the directory
	}
	_ = d.Remove(probe) // a restore that was killed may have left it
	f, err := d.Create(probe)
	if err != nil {
		return AnyName // writing the files will fail, too
	}
	defer f.Close()
	forbidden := probe + ":"
	if d.Rename(probe, d, forbidden) != nil {
		_ = d.Remove(probe) // if this fails, the restore removes the file later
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
	switch n := naming(); n {
	case AnyName:
		return names
	case NoCase:
		return fitAll(names, n)
	}
	return fit
}

func fitAll(names []string, n Naming) []string {
	all, taken := make([]string, len(names)), make(map[string]bool, len(names))
	for i, name := range names {
		fit := escape(name, n)
		for k := 1; taken[fold(fit)] && k <= len(name); k++ {
			fit = hex(name[:k]) + escape(name[k:], n)
		}
		for taken[fold(fit)] { // another file already has this name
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
	names := strings.Split(path.Clean("/" + name)[1:], "/") // without "..", which a forged snapshot may contain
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

func isReserved(name string) bool {
	stem, _, _ := strings.Cut(strings.ToUpper(name), ".")
	stem = strings.TrimRight(stem, " ")
	port, isPort := strings.CutPrefix(stem, "COM")
	if !isPort {
		port, isPort = strings.CutPrefix(stem, "LPT")
	}
	return slices.Contains(reserved, stem) || isPort && slices.Contains([]string{"0", "1", "2", "3", "4", "5", "6", "7", "8", "9", "¹", "²", "³"}, port)
}

// escape replaces the bytes that a file system does not allow in a name.
func escape(name string, n Naming) string {
	var b strings.Builder
	for i := 0; i < len(name); {
		r, size := utf8.DecodeRuneInString(name[i:])
		last := i+size == len(name)
		switch {
		case r == utf8.RuneError && size == 1, n == Restricted && (r < ' ' || strings.ContainsRune(`<>:"/\|?*`, r) || last && (r == '.' || r == ' ') || i == 0 && isReserved(name)):
			b.WriteString(hex(name[i : i+size]))
		default:
			b.WriteString(name[i : i+size])
		}
		i += size
	}
	return b.String()
}

func hex(s string) string {
	var b strings.Builder
	for _, c := range []byte(s) {
		fmt.Fprintf(&b, "%%%02X", c)
	}
	return b.String()
}
