package config

import (
	"cmp"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"unicode"
)

// TargetName derives a valid name for a target from any text, such as the label of a disk. The name is short enough for a
// number to be appended to it.
func TargetName(text string) string {
	const roomForNumber = len(" 999")

	// Each run of other characters becomes a hyphen, or a space if it contains one.
	name := regexp.MustCompile(`[^\pL\pM\pN._-]+`).ReplaceAllStringFunc(text, func(run string) string {
		if strings.ContainsFunc(run, unicode.IsSpace) {
			return " "
		}
		return "-"
	})
	letters := []rune(strings.TrimLeftFunc(name, func(r rune) bool { return !unicode.In(r, unicode.L, unicode.N) }))
	name = strings.TrimRight(string(letters[:min(len(letters), fileNameSyntax.max-roomForNumber)]), " .-")

	// The name is also that of a folder, and Windows reserves some, such as AUX.
	if !filepath.IsLocal(name) {
		name = ""
	}
	return cmp.Or(name, "backups")
}

// CheckTargetName returns an error unless the settings accept name for a target.
func CheckTargetName(name string) error {
	if !fileNameSyntax.accepts(name) {
		return fmt.Errorf("the name %q must consist of up to %d %s", name, fileNameSyntax.max, fileNameSyntax.letters)
	}
	return nil
}
