package ignore

import "testing"

func TestSubfolder(t *testing.T) {
	for dir, other := range map[string]string{
		"Videos": "a/Videos", "a*": "ab", "[ab]?": "ac", `a\b`: "ab", "!a ": "!a", "**": "a", "data/old": "old", "data": "a",
	} {
		lines := []string{Subfolder("/data", dir)}
		rules := Folder("/data", lines)
		if !rules.Excludes(dir, true) || rules.Excludes(other, true) || len(Check("/data", lines)) > 0 {
			t.Errorf("%q does not exclude exactly %q", lines, dir)
		}
	}
}
