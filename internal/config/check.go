package config

import (
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode/utf8"
)

// nameSyntax describes a set of valid names. The length limits are kept out of the pattern, which they would make slow to
// compile.
type nameSyntax struct {
	pattern  func() *regexp.Regexp
	min, max int // characters
	letters  string
}

// lazily compiles a pattern on its first use, because Unicode classes would slow down the start of every command.
func lazily(pattern string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(pattern) })
}

func (s nameSyntax) accepts(name string) bool {
	length := utf8.RuneCountInString(name)
	return length >= s.min && length <= s.max && s.pattern().MatchString(name)
}

var (
	// fileNameSyntax is for names that are also used in file names.
	fileNameSyntax = nameSyntax{lazily(`^[\pL\pN][\pL\pM\pN ._-]*$`), 1, 64, `letters, digits, spaces, "-", "_" and "."`}

	// accessKeySyntax is for access keys.
	accessKeySyntax = nameSyntax{lazily(`^[A-Za-z0-9][A-Za-z0-9._-]*$`), 3, 128, `letters, digits, "-", "_" and "."`}
)

// bucketPattern matches an S3 bucket name, or a prefix of one followed by "*".
var bucketPattern = regexp.MustCompile(`^(\*|[a-z0-9][a-z0-9.-]*[a-z0-9*])$`)

// domainPattern matches a host name. The last label must start with a letter, which rules out IP addresses.
var domainPattern = regexp.MustCompile(`^(?i)([a-z0-9_-]+\.)*[a-z][a-z0-9_-]*$`)

func (d *document) checkRequired(field, v string) {
	if v == "" {
		d.fail(field, "missing")
	}
}

func (d *document) checkOneOf(field, v string, allowed ...string) {
	if !slices.Contains(allowed, v) {
		d.fail(field, "%q is not one of %s", v, strings.Join(allowed, ", "))
	}
}

// checkUniqueName checks that a name has the right form and is not used twice.
func (d *document) checkUniqueName(field, name string, syntax nameSyntax, seen map[string]bool) {
	switch {
	case name == "":
		d.fail(field, "missing")
	case !syntax.accepts(name):
		d.fail(field, "%q: want %d to %d %s", name, syntax.min, syntax.max, syntax.letters)
	case seen[name]:
		d.fail(field, "%q appears twice", name)
	}
	seen[name] = true
}

// checkAddress checks HOST:PORT. It accepts "".
func (d *document) checkAddress(field, v string) {
	if v == "" {
		return
	}

	host, port, err := net.SplitHostPort(v)
	if err != nil || host == "" {
		d.fail(field, "%q is not host:port", v)
		return
	}
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		d.fail(field, "%q: the port must be a number up to 65535", v)
	}
}

// isLoopback reports whether v, a host:port address, refers to localhost or a loopback IP address. It does not
// resolve host names.
func isLoopback(v string) bool {
	host, _, err := net.SplitHostPort(v)
	return err == nil && (host == "localhost" || net.ParseIP(host).IsLoopback())
}
