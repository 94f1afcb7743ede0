package config

import (
	"errors"
	"regexp"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2"
	"github.com/pelletier/go-toml/v2/unstable"
)

// Saved contains the settings of a backup, which a later version may have written.
type Saved struct {
	User    *User    // without defaults
	Text    string   // for [WriteLike]; the settings with unknown values are comments
	Skipped []string // the settings whose name or value this version does not know
}

// ImportSaved is like [ParseSaved], but also skips the values that this version refuses. If it skips a rule of
// [Keep], the result keeps all backups, because the other rules would delete those of that rule.
func ImportSaved(text string) (Saved, error) {
	s := Saved{Text: strings.TrimPrefix(text, byteOrderMark)}

	// Each round removes one value.
	for again := true; again; {
		var err error
		if again, err = s.parse(); err != nil {
			return Saved{}, err
		}
	}

	// The decoder names the keys in keep = {...} without their table.
	var written struct{ Keep map[string]any }
	if err := toml.Unmarshal([]byte(s.Text), &written); err != nil {
		return Saved{}, err
	}
	for i, name := range s.Skipped {
		if written.Keep[name] != nil {
			s.Skipped[i] = "keep." + name
		}
	}

	slices.Sort(s.Skipped)
	s.Skipped = slices.Compact(s.Skipped)
	if slices.ContainsFunc(s.Skipped, IsKeepRule) {
		s.User.Keep = Keep{All: true}
	}
	return s, nil
}

// IsKeepRule reports whether the name of a setting belongs to a table "keep".
func IsKeepRule(name string) bool { return slices.Contains(strings.Split(name, "."), "keep") }

// identifying matches the fields without which a folder or a target would be another one.
var identifying = regexp.MustCompile(`^(folder|target)\[\d+]\.(name|path|url|disk|bucket)$`)

// parse sets s.User from s.Text. If this version refuses a value, parse turns that setting into a comment and returns
// true. Then the caller must call it again.
func (s *Saved) parse() (again bool, err error) {
	u, unknown, err := ParseSaved(s.Text)
	if mistake, ok := errors.AsType[*Error](err); ok && s.skip(mistake) {
		return true, nil
	}
	if err != nil {
		return false, err
	}
	s.User = u
	s.Skipped = append(s.Skipped, unknown...)

	// The caller deals with the mistakes that remain, such as a target of an unknown kind.
	d := &document{text: s.Text}
	checked := *s.User
	checked.complete(d)
	for _, mistake := range d.mistakes {
		if !identifying.MatchString(mistake.Field) && s.skip(mistake) {
			return true, nil
		}
	}
	return false, nil
}

// skip turns the setting in the line of a mistake into a comment. It reports whether that line has a setting.
func (s *Saved) skip(mistake *Error) bool {
	var p unstable.Parser
	p.Reset([]byte(s.Text))
	for p.NextExpression() {
		e := p.Expression()
		if e.Kind != unstable.KeyValue {
			continue
		}
		if shape := p.Shape(e.Raw); shape.Start.Line <= mistake.Line && mistake.Line <= shape.End.Line {
			at := spanOf(e, 0)
			s.Text = s.Text[:at.from] + commentOut(s.Text[at.from:at.to]) + s.Text[at.to:]
			s.Skipped = append(s.Skipped, mistake.Field)
			return true
		}
	}
	return false
}
