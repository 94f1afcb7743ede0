package config

import (
	"errors"
	"regexp"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2"
	"github.com/pelletier/go-toml/v2/unstable"
)

// Saved is a configuration recovered from a backup, possibly written by a later version.
type Saved struct {
	Settings *Settings // without defaults
	Text     string    // for [WritePreserving]; the settings with unknown values are comments
	Skipped  []string  // the settings whose name or value this version does not know
}

// ImportSaved parses settings recovered from a backup, which a newer version of coffer may have written. It skips
// unknown settings, as [ParseSaved] does, and also invalid values. If a retention rule is skipped, the policy is
// changed to keep all snapshots, because the remaining rules would delete snapshots that the skipped rule protected.
func ImportSaved(text string) (Saved, error) {
	s := Saved{Text: strings.TrimPrefix(text, byteOrderMark)}

	// Each round removes one value.
	for again := true; again; {
		var err error
		if again, err = s.parse(); err != nil {
			return Saved{}, err
		}
	}

	// The decoder reports the keys of an inline keep = {...} without the table name.
	type table struct{ Keep map[string]any }
	var written struct {
		Keep   map[string]any
		Folder []table
	}
	if err := toml.Unmarshal([]byte(s.Text), &written); err != nil {
		return Saved{}, err
	}
	for i, name := range s.Skipped {
		if written.Keep[name] != nil {
			s.Skipped[i] = "keep." + name
		}
		rule, inFolder := strings.CutPrefix(name, "folder.")
		if inFolder && slices.ContainsFunc(written.Folder, func(f table) bool { return f.Keep[rule] != nil }) {
			s.Skipped[i] = "folder.keep." + rule
		}
	}

	slices.Sort(s.Skipped)
	s.Skipped = slices.Compact(s.Skipped)
	if slices.ContainsFunc(s.Skipped, IsKeepSetting) {
		s.Settings.Keep = Keep{All: true}
		for i := range s.Settings.Folders {
			s.Settings.Folders[i].Keep = Keep{}
		}
	}
	return s, nil
}

// IsKeepSetting reports whether the named setting is part of a "keep" table.
func IsKeepSetting(name string) bool { return slices.Contains(strings.Split(name, "."), "keep") }

// identifyingField matches the fields that identify a folder or target, which must never be skipped.
var identifyingField = regexp.MustCompile(`^(folder|target)\[\d+]\.(name|path|url|disk|bucket)$`)

// parse sets s.Settings from s.Text. If it finds an invalid value, it comments that setting out and returns true, and
// must then be called again.
func (s *Saved) parse() (again bool, err error) {
	settings, unknown, err := ParseSaved(s.Text)
	if invalid, ok := errors.AsType[*Error](err); ok && s.skip(invalid) {
		return true, nil
	}
	if err != nil {
		return false, err
	}
	s.Settings = settings
	s.Skipped = append(s.Skipped, unknown...)

	// Errors that cannot be skipped, such as an unknown kind of target, are left to the caller.
	d := &document{text: s.Text}
	checked := *s.Settings
	checked.complete(d)
	for _, invalid := range d.errs {
		if !identifyingField.MatchString(invalid.Field) && s.skip(invalid) {
			return true, nil
		}
	}
	return false, nil
}

// skip comments out the setting on the line of the given error, and reports whether there was one.
func (s *Saved) skip(invalid *Error) bool {
	var p unstable.Parser
	p.Reset([]byte(s.Text))
	for p.NextExpression() {
		e := p.Expression()
		if e.Kind != unstable.KeyValue {
			continue
		}
		if shape := p.Shape(e.Raw); shape.Start.Line <= invalid.Line && invalid.Line <= shape.End.Line {
			at := spanOf(e, 0)
			s.Text = s.Text[:at.from] + commentOut(s.Text[at.from:at.to]) + s.Text[at.to:]
			s.Skipped = append(s.Skipped, invalid.Field)
			return true
		}
	}
	return false
}
