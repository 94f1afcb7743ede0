// Package ignore matches files against exclude patterns in gitignore syntax.
//
// "#" starts a comment and "!" re-includes a file. A trailing "/" restricts a pattern to directories, and a "/"
// anywhere else anchors it at the folder's root; other patterns match names at any depth. "*" and "?" do not match
// "/", but "**" does. The last matching pattern wins.
//
// The matcher is our own because a change in what a pattern matches would silently change what is backed up, and the
// maintained libraries differ from it in TestMatch's cases. go-git 5.19 reads "[!a-c]" as if it had no negation and
// rejects "[-_]", while git-pkgs/gitignore 1.4 matches bytes, so that "M?ller" misses "Müller". Neither exposes the
// parsed patterns, which [Check] needs to explain why one has no effect.
package ignore

import (
	"path"
	"regexp"
	"slices"
	"strings"
)

// Rules are the patterns of a folder. The zero value excludes nothing.
type Rules struct {
	patterns []pattern

	// These are ascending positions in patterns. A name is tried only against those with its extension, and the general ones.
	byExtension map[string][]int
	general     []int
}

type pattern struct {
	segments []string // of the path; "**" stands for any number of segments
	negate   bool
	dirOnly  bool
}

// New parses patterns.
func New(lines []string) Rules { return Rules{}.Then(lines) }

// Then returns the rules of r followed by more patterns, which therefore overrule them.
func (r Rules) Then(lines []string) (all Rules) {
	for _, p := range r.patterns {
		all.add(p)
	}
	for _, l := range lines {
		if p, ok := parse(l); ok {
			all.add(p)
		}
	}
	return all
}

func (r *Rules) add(p pattern) {
	position := len(r.patterns)
	r.patterns = append(r.patterns, p)

	// Every name that the pattern matches ends with the literal text after its last special character.
	last := p.segments[len(p.segments)-1]
	tail := last[strings.LastIndexAny(last, `*?[]\`)+1:]
	if tail != last && !strings.Contains(tail, ".") {
		r.general = append(r.general, position)
		return
	}

	if r.byExtension == nil {
		r.byExtension = make(map[string][]int)
	}
	r.byExtension[extension(tail)] = append(r.byExtension[extension(tail)], position)
}

// extension returns name from its last dot, or all of it if it has none.
func extension(name string) string { return name[max(strings.LastIndexByte(name, '.'), 0):] }

// parse reads one line in the syntax of gitignore. ok is false for a comment, and for a line without a pattern.
func parse(line string) (p pattern, ok bool) {
	line = strings.TrimSuffix(line, "\r")
	for strings.HasSuffix(line, " ") && !strings.HasSuffix(line, `\ `) {
		line = line[:len(line)-1]
	}
	if line == "" || line[0] == '#' {
		return p, false
	}

	line, p.negate = strings.CutPrefix(line, "!")
	p.dirOnly = strings.HasSuffix(line, "/")
	line = strings.TrimRight(line, "/")
	if line == "" {
		return p, false
	}

	// A pattern without a slash matches at any depth, as if it started with "**/".
	anchored := strings.Contains(line, "/")
	line = strings.TrimLeft(line, "/")
	p.segments = strings.Split(translateClasses(line), "/")
	if !anchored {
		p.segments = append([]string{"**"}, p.segments...)
	}
	return p, line != ""
}

// Match reports whether the rules exclude file, a path relative to the folder, without considering its parent
// directories.
func (r Rules) Match(file string, dir bool) bool {
	name := file[strings.LastIndexByte(file, '/')+1:]
	winner := -1
	for _, positions := range [][]int{r.byExtension[extension(name)], r.general} {
		for _, i := range slices.Backward(positions) {
			if i < winner {
				break
			}
			if r.patterns[i].matches(file, name, dir) {
				winner = i
				break
			}
		}
	}
	return winner >= 0 && !r.patterns[winner].negate
}

// matches reports whether p matches file, whose last element is name.
func (p *pattern) matches(file, name string, dir bool) bool {
	// Most patterns fail at the name, which saves trying them against each ancestor.
	if (p.dirOnly && !dir) || !matchName(p.segments[len(p.segments)-1], name) {
		return false
	}
	return matchPath(p.segments, strings.Split(file, "/"))
}

// Excludes reports whether file or any of its parent directories is excluded.
func (r Rules) Excludes(file string, dir bool) bool {
	for i := range len(file) {
		if file[i] == '/' && r.Match(file[:i], true) {
			return true
		}
	}
	return r.Match(file, dir)
}

// MayMatchBelow reports whether a pattern can match anything inside dir, a path relative to the folder.
func (r Rules) MayMatchBelow(dir string) bool {
	names := strings.Split(dir, "/")
	return slices.ContainsFunc(r.patterns, func(p pattern) bool {
		for i, segment := range p.segments {
			if i == len(names) || segment == "**" {
				return true
			}
			if !matchName(segment, names[i]) {
				return false
			}
		}
		return false
	})
}

// matchPath matches path components against pattern segments. It backtracks only to the last "**", so it runs in at
// most quadratic time.
func matchPath(segments, names []string) bool {
	var segment, name int
	lastStar := -1
	afterStar := 0 // the first name that the last "**" does not cover

	for name < len(names) {
		switch {
		case segment < len(segments) && segments[segment] == "**":
			// "a/**" matches everything in a, but not a itself.
			if segment == len(segments)-1 {
				return true
			}
			lastStar = segment
			afterStar = name
			segment++
		case segment < len(segments) && matchName(segments[segment], names[name]):
			segment++
			name++
		case lastStar >= 0:
			// After a mismatch, let the last "**" cover one more name.
			afterStar++
			segment = lastStar + 1
			name = afterStar
		default:
			return false
		}
	}
	return segment == len(segments)
}

// matchName reports whether a single path element matches the glob pattern. A malformed pattern matches nothing.
func matchName(pattern, name string) bool {
	// This is much faster than path.Match.
	if !strings.ContainsAny(pattern, `*?[\`) {
		return pattern == name
	}
	ok, _ := path.Match(pattern, name)
	return ok
}

var (
	// class finds escaped characters, classes such as "[!a-z]", and a "[" that is not closed.
	class = regexp.MustCompile(`\\.|\[([!^]?)(\]?(?:\\.|[^\]\\])*)\]|\[`)
	// member finds the characters and ranges in a class.
	member = regexp.MustCompile(`\\?.-\\?.|\\?.`)
)

// translateClasses converts the character classes in a gitignore pattern, such as "[!a-z]", to the stricter syntax of
// [path.Match].
func translateClasses(pattern string) string {
	return class.ReplaceAllStringFunc(pattern, func(s string) string {
		match := class.FindStringSubmatch(s)
		negation, members := match[1], match[2]

		// An escaped character or an unclosed bracket is a literal.
		if members == "" {
			return `\` + strings.TrimPrefix(s, `\`)
		}
		return "[" + strings.ReplaceAll(negation, "!", "^") + member.ReplaceAllStringFunc(members, escapeMember) + "]"
	})
}

// escapeMember escapes m, a character or range in a character class, if it starts with "-" or "]", which are special
// to [path.Match].
func escapeMember(m string) string {
	if m[0] == '-' || m[0] == ']' {
		return `\` + m
	}
	return m
}
