package config

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"

	"coffer/internal/errhint"
)

// IsStray reports whether r is a character that clings to a pasted address by accident: white space, an invisible
// character, a quotation mark, an angle bracket, or the separator of a list.
func IsStray(r rune) bool {
	return unicode.In(r, unicode.White_Space, unicode.Cc, unicode.Cf, unicode.Quotation_Mark) || strings.ContainsRune(",;`<>", r)
}

// TrimStray removes the characters for which [IsStray] is true from both ends of location.
func TrimStray(location string) string { return strings.TrimFunc(location, IsStray) }

// nextInList matches a separator, and captures the start of another path or address.
var nextInList = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`[,;\s]+["']?([.~]?/|\w+://|(?:rclone|s3|sftp):|[A-Za-z]:\\)`)
})

// BareAddress returns the first address in text, without stray characters or a final slash.
func BareAddress(text string) string {
	first := nextInList().Split(text, 2)[0]
	return strings.TrimRightFunc(first, func(r rune) bool { return r == '/' || IsStray(r) })
}

// SwallowedPlaces returns the paths and addresses that follow the first one in address, if that is a list with commas or
// semicolons. They are only a part of its prefix, and so get no backups.
func SwallowedPlaces(address string) (places []string) {
	if at, err := ParseURL(address); err != nil || at.HasOptions() || !strings.ContainsAny(address, ",;") {
		return nil
	}
	for _, match := range nextInList().FindAllStringSubmatchIndex(address, -1) {
		places = append(places, BareAddress(address[match[2]:]))
	}
	return places
}

var errAddressList = errhint.With(errors.New("the address seems to be a list of places"),
	"Give one place at a time. In a container's variable, separate them with spaces, not with commas.")

// CheckNewAddress returns an error if location, a path or an address, has text that probably does not belong to it. A URL can
// have such a character in its escaped form. Targets that exist already must not be checked, so that they stay reachable.
func CheckNewAddress(location string) error {
	at, _ := ParseURL(location) // a path is no URL
	if at.HasOptions() {
		return nil // the options have commas and quotes
	}

	if nextInList().MatchString(location) || (at.Kind == KindS3 && strings.Contains(location, ",")) {
		return errAddressList
	}
	if last, _ := utf8.DecodeLastRuneInString(strings.TrimRight(location, "/")); IsStray(last) {
		return errhint.With(fmt.Errorf("the address ends with %q", string(last)),
			"Remove that character. It would become a part of the place where the backups are stored.")
	}
	return nil
}
