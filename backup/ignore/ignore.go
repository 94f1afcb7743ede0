// Package ignore decides which files are left out, by patterns in the syntax of gitignore.
//
// "#" begins a comment. "!" includes a file again. A pattern that ends in "/" matches only directories. A pattern with
// any other "/" is a path below the folder. Other patterns match names at any depth. "*" and "?" do
// not match "/", but "**" does. The last matching pattern decides.
package ignore

import (
	"slices"
	"strings"
)

// Rules are the patterns of a folder. The zero value leaves out nothing.
type Rules []pattern

type pattern struct {
	segments []string // of the path; "**" stands for any number of segments
	negate   bool
	dirOnly  bool
}

// New parses patterns.
func New(lines []string) (r Rules) {
	for _, l := range lines {
		if p, ok := parse(l); ok {
			r = append(r, p)
		}
	}
	return r
}

func parse(line string) (p pattern, ok bool) {
	line = strings.TrimSuffix(line, "\r")
	for strings.HasSuffix(line, " ") && !strings.HasSuffix(line, `\ `) {
		line = line[:len(line)-1]
	}
	if line == "" || line[0] == '#' {
		return p, false
	}
	if line[0] == '!' {
		p.negate, line = true, line[1:]
	}
	if strings.HasSuffix(line, "/") {
		p.dirOnly, line = true, strings.TrimRight(line, "/")
	}
	if line == "" {
		return p, false
	}
	tied := strings.Contains(line, "/")
	line = strings.TrimLeft(line, "/")
	p.segments = strings.Split(line, "/")
	if !tied {
		p.segments = append([]string{"**"}, p.segments...)
	}
	return p, line != ""
}

// Match reports whether the file at path is left out. path is relative to the folder. Match does not check whether a
// directory above the file is left out.
func (r Rules) Match(path string, dir bool) bool {
	if len(r) == 0 {
		return false
	}
	names := strings.Split(path, "/")
	for _, p := range slices.Backward(r) {
		if (dir || !p.dirOnly) && matchPath(p.segments, names) {
			return !p.negate
		}
	}
	return false
}

// matchPath matches names against segments. After a mismatch, it tries again only from the last "**",
// so its time is at most quadratic.
func matchPath(segments, names []string) bool {
	s, n, star, mark := 0, 0, -1, 0
	for n < len(names) {
		switch {
		case s < len(segments) && segments[s] == "**":
			if s == len(segments)-1 { // "a/**" matches everything in a, but not a itself
				return true
			}
			star, mark = s, n
			s++
		case s < len(segments) && matchName(segments[s], names[n]):
			s, n = s+1, n+1
		case star >= 0:
			mark++
			s, n = star+1, mark
		default:
			return false
		}
	}
	return s == len(segments)
}

// matchName matches one name. After a mismatch, it tries again only from the last "*".
func matchName(pat, name string) bool {
	p, n, star, mark := 0, 0, -1, 0
	for n < len(name) {
		if p < len(pat) && pat[p] == '*' {
			star, mark = p, n
			p++
			continue
		}
		if p < len(pat) {
			if next, ok := matchByte(pat, p, name[n]); ok {
				p, n = next, n+1
				continue
			}
		}
		if star < 0 {
			return false
		}
		mark++
		p, n = star+1, mark
	}
	for p < len(pat) && pat[p] == '*' {
		p++
	}
	return p == len(pat)
}

// matchByte matches c against the pattern at p, and returns where the pattern continues.
func matchByte(pat string, p int, c byte) (next int, ok bool) {
	switch pat[p] {
	case '?':
		return p + 1, true
	case '\\':
		if p+1 < len(pat) {
			return p + 2, pat[p+1] == c
		}
		return p + 1, c == '\\'
	case '[':
		if next, in, ok := matchClass(pat, p, c); ok {
			return next, in
		}
	}
	return p + 1, pat[p] == c
}

// matchClass matches "[a-z]" or "[!a-z]". ok is false if there is no "]".
func matchClass(pat string, p int, c byte) (next int, in, ok bool) {
	i := p + 1
	negate := i < len(pat) && (pat[i] == '!' || pat[i] == '^')
	if negate {
		i++
	}
	for first := true; i < len(pat); first = false {
		if pat[i] == ']' && !first {
			return i + 1, in != negate, true
		}
		lo := pat[i]
		if lo == '\\' && i+1 < len(pat) {
			i++
			lo = pat[i]
		}
		hi := lo
		if i+2 < len(pat) && pat[i+1] == '-' && pat[i+2] != ']' {
			hi = pat[i+2]
			i += 2
		}
		in = in || lo <= c && c <= hi
		i++
	}
	return 0, false, false
}
