package ignore

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"coffer/internal/subpath"
)

// Folder parses the exclude patterns configured for a folder, which may start with the folder's absolute path.
func Folder(folder string, lines []string) Rules { return New(relativePatterns(folder, lines)) }

var wildcards = strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`)

// Escape returns the pattern that matches name as it is, whatever special characters it has. Slashes keep their meaning.
func Escape(name string) string {
	pattern := escapeLastSpace(wildcards.Replace(name))
	if strings.HasPrefix(pattern, "#") || strings.HasPrefix(pattern, "!") {
		return `\` + pattern
	}
	return pattern
}

// escapeLastSpace keeps the spaces at the end of pattern from being trimmed.
func escapeLastSpace(pattern string) string {
	if rest, ok := strings.CutSuffix(pattern, " "); ok {
		return rest + `\ `
	}
	return pattern
}

// Literal returns the pattern that excludes exactly one file or directory. path is relative to folder and uses slashes.
func Literal(folder, path string) string {
	return escapeLastSpace(strings.TrimSuffix(Subfolder(folder, path), "/"))
}

// Subfolder returns the pattern that excludes exactly the directory dir, a slash-separated path relative to folder.
func Subfolder(folder, dir string) string { return anchor(folder, wildcards.Replace(dir)) + "/" }

// anchor makes a pattern match only at the top of folder.
func anchor(folder, pattern string) string {
	// In the folder /data, the pattern /data/old/ would be read as a full path, unless a character is escaped.
	top, _, _ := strings.Cut(pattern, "/")
	if strings.HasPrefix(folder+"/", "/"+top+"/") {
		pattern = `\` + pattern
	}
	return "/" + pattern
}

// relativePatterns rewrites the patterns that start with the folder's absolute path to be relative to the folder. In
// the folder /data, for example, "/data/old" becomes "/old". Other patterns are returned unchanged.
func relativePatterns(folder string, lines []string) []string {
	out := slices.Clone(lines)
	for i, l := range out {
		body, negated := strings.CutPrefix(l, "!")
		rest, ok := strings.CutPrefix(body, folder+"/")
		if !ok || folder == "/" {
			continue
		}
		out[i] = "/" + rest
		if negated {
			out[i] = "!/" + rest
		}
	}
	return out
}

// IneffectivePattern is a pattern that has no effect.
type IneffectivePattern struct {
	Pattern string `json:"pattern"`
	Why     string `json:"why"`
	Instead string `json:"instead,omitempty"` // a pattern that does what the user probably wants
}

// Check finds patterns in the settings of a folder that cannot have any effect.
func Check(folder string, lines []string) []IneffectivePattern {
	var found []IneffectivePattern
	rules := Folder(folder, lines)
	for i, l := range relativePatterns(folder, lines) {
		p, ok := parse(l)
		if !ok {
			continue
		}
		if why, instead := p.whyIneffective(folder, l, rules); why != "" {
			found = append(found, IneffectivePattern{lines[i], why, instead})
		}
	}
	return found
}

// whyIneffective explains why the exclude pattern p has no effect, and suggests a replacement if it can. The line
// argument is p's source text. Both results are empty if p looks fine.
func (p *pattern) whyIneffective(folder, line string, rules Rules) (why, instead string) {
	body := strings.TrimPrefix(line, "!")
	if rest, ok := strings.CutPrefix(body, "~/"); ok {
		if home, err := os.UserHomeDir(); err == nil {
			instead = p.suggest(folder, filepath.Join(home, rest))
		}
		return `"~" does not stand for the home folder in a pattern`, instead
	}
	if slices.ContainsFunc(p.segments, func(s string) bool { return s == "" || s == "." || s == ".." }) {
		return `no path in a folder has "//", "." or ".."`, p.suggest(folder, filepath.Join(folder, body))
	}

	// The folder's own path was removed from the patterns. If a pattern still starts with the same top directory, such
	// as /home, the user has probably written the absolute path of another folder.
	first, _, _ := strings.Cut(strings.TrimPrefix(folder, "/"), "/")
	looksAbsolute := body[0] == '/' && len(p.segments) > 1 && first != "" && p.segments[0] == first
	if looksAbsolute {
		return "it is not below " + folder, ""
	}

	if !p.negate {
		return "", ""
	}

	// A backup does not enter an excluded folder, so "!" cannot include a file in it. Check each folder above the file,
	// up to the first wildcard.
	for n := 1; n < len(p.segments); n++ {
		above := strings.Join(p.segments[:n], "/")
		if strings.ContainsAny(above, `*?[\`) {
			break
		}
		if rules.Match(above, true) {
			why = "the folder " + above + " is excluded as a whole, so nothing in it can be included again"
			return why + " until that pattern is removed", "/" + above + "/*, and then " + line
		}
	}
	return "", ""
}

// suggest returns a pattern of the same kind as p for the absolute path, which may contain wildcards. It returns "" if path is
// not below folder.
func (p *pattern) suggest(folder, path string) string {
	rel, ok := subpath.Rel(folder, path)
	if !ok || rel == "." {
		return ""
	}

	instead := anchor(folder, rel)
	if p.dirOnly {
		instead += "/"
	}
	if p.negate {
		return "!" + instead
	}
	return instead
}
