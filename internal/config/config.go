// Package config reads and writes the configuration file, coffer.toml, whose settings are documented in
// configs/coffer.toml. The file never contains secrets, only the names of files that hold them.
//
// Loading a [Settings] fills in defaults and expands paths, which may start with "~/" or be relative to the file's
// directory. Unknown keys and invalid values are reported as an [*Error] with the file, line, column and field. A value
// whose unit is unclear does not prevent loading, but is listed in [Settings.Ignored].
package config

import (
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2"
	"github.com/pelletier/go-toml/v2/unstable"

	"coffer/internal/textfile"
)

// Error describes an error in the configuration.
type Error struct {
	File   string // as the caller named it
	Line   int    // from 1; 0 if the error has no position, for example a missing key
	Column int    // from 1, in bytes
	Field  string // such as "folder[1].path"; "" if the file is not TOML
	Err    error
}

// Error returns "file:line:column: field: message", without unknown parts.
func (e *Error) Error() string {
	place := e.File
	if e.Line > 0 {
		place += fmt.Sprintf(":%d:%d", e.Line, e.Column)
	}
	if e.Field != "" {
		place += ": " + e.Field
	}
	return place + ": " + e.Err.Error()
}

func (e *Error) Unwrap() error { return e.Err }

// byteOrderMark is an invisible prefix that some Windows editors add to files.
const byteOrderMark = "\ufeff"

// document is a configuration file that is being validated.
type document struct {
	file string // for errors
	text string // "" if the settings do not come from the file
	dir  string // relative paths start in this folder
	err  error  // the first error

	errs []*Error // all of them
}

// read reads a configuration file. On error, it returns an empty document rather than nil.
func read(file string) (*document, error) {
	text, err := textfile.Read(file)
	if err != nil {
		return new(document), fmt.Errorf("reading configuration: %w", err)
	}
	dir, err := filepath.Abs(filepath.Dir(file))
	if err != nil {
		return new(document), fmt.Errorf("reading configuration: %w", err)
	}
	return &document{file: file, text: string(text), dir: dir}, nil
}

// Load reads a configuration file, applies the defaults and validates the result.
func Load(file string) (*Settings, error) {
	d, err := read(file)
	if err != nil {
		return nil, err
	}
	s, err := d.decode()
	if err != nil {
		return nil, err
	}
	return d.complete(*s)
}

// Parse parses a configuration without applying defaults or validating it.
func Parse(text string) (*Settings, error) { return savedDocument(text).decode() }

// savedDocument returns the document for settings that do not come from a file.
func savedDocument(text string) *document {
	return &document{file: "saved settings", text: strings.TrimPrefix(text, byteOrderMark)}
}

// ParseSaved is like [Parse] but accepts settings written by a newer version of coffer. It skips unknown settings
// and returns their names.
func ParseSaved(text string) (s *Settings, unknown []string, err error) {
	d := savedDocument(text)
	s = new(Settings)
	err = toml.NewDecoder(strings.NewReader(d.text)).DisallowUnknownFields().Decode(s)
	skipped, onlyUnknown := errors.AsType[*toml.StrictMissingError](err)
	if !onlyUnknown {
		s, err = Parse(text)
		return s, nil, err
	}

	for _, e := range skipped.Errors {
		unknown = append(unknown, strings.Join(e.Key(), "."))
	}
	slices.Sort(unknown)
	return s, slices.Compact(unknown), d.ignoreAmbiguous(s)
}

// Completed returns a validated copy of s with the defaults applied and relative paths resolved against dir.
func (s *Settings) Completed(dir string) (*Settings, error) {
	return (&document{file: "configuration", dir: dir}).complete(*s)
}

// header finds the start of each table.
var header = regexp.MustCompile(`(?m)^[ \t]*\[`)

// LoadNotify reads only [notify] and host from a configuration file. It skips invalid tables and never fails, because
// the user must be notified even when an error in the file keeps the service from starting.
func LoadNotify(file string) *Settings {
	var partial struct {
		Host   string `toml:"host"`
		Notify Notify `toml:"notify"`
	}

	// If the file cannot be read, use the defaults.
	d, _ := read(file)

	// Decode each table separately, so that an error in one does not affect the others.
	start := 0
	for _, next := range append(header.FindAllStringIndex(d.text, -1), []int{len(d.text)}) {
		_ = toml.Unmarshal([]byte(d.text[start:next[0]]), &partial)
		start = next[0]
	}

	// Ignore validation errors, which will surface when the message is sent.
	s := &Settings{Host: partial.Host, Notify: partial.Notify}
	s.complete(d)
	return s
}

// decode returns the settings that the text contains, without defaults.
func (d *document) decode() (*Settings, error) {
	s := new(Settings)
	err := toml.NewDecoder(strings.NewReader(d.text)).DisallowUnknownFields().Decode(s)
	if err == nil {
		return s, d.ignoreAmbiguous(s)
	}

	first, ok := errors.AsType[*toml.DecodeError](err)
	if !ok {
		return nil, &Error{File: d.file, Err: err}
	}

	// The library's messages mention Go types, so reword them for the user.
	what := strings.TrimPrefix(first.Error(), "toml: ")
	key := strings.Join(first.Key(), ".")
	line, column := first.Position()
	if _, unknown := errors.AsType[*toml.StrictMissingError](err); unknown {
		what = "unknown key"
	} else if _, kind, ok := strings.Cut(what, " of type "); ok {
		what = "this must be " + describeType(kind, key)
	} else if toml.Unmarshal([]byte(d.text), new(any)) != nil {
		what = explainSyntax(what, d.text, line, column)
	}
	return nil, &Error{File: d.file, Line: line, Column: column, Field: key, Err: errors.New(what)}
}

// describeType says how to write a value of a Go type in TOML.
func describeType(kind, key string) string {
	kind = strings.TrimPrefix(kind, "*")
	switch {
	case kind == "bool":
		return "true or false"
	case kind == "int":
		return "a number, without quotes"
	case strings.HasPrefix(kind, "[]config."):
		return "a section of its own: [[" + key + "]]"
	case strings.HasPrefix(kind, "config."):
		return "a section of its own: [" + key + "]"
	case strings.HasPrefix(kind, "[]"):
		return `a list: ["...", "..."]`
	}
	return "text in quotes"
}

// complete returns s with the defaults applied, or the first validation error.
func (d *document) complete(s Settings) (*Settings, error) {
	s.complete(d)
	if d.err != nil {
		return nil, d.err
	}
	return &s, nil
}

// fail records a validation error in field.
func (d *document) fail(field, format string, args ...any) {
	d.errs = append(d.errs, d.errorIn(field, fmt.Errorf(format, args...)))
	d.err = d.errs[0]
}

// errorIn adds the position of field to err.
func (d *document) errorIn(field string, err error) *Error {
	at := locate(d.text, field)
	return &Error{File: d.file, Line: at.Line, Column: at.Column, Field: field, Err: err}
}

// locate finds a field such as "folder[1].path" in the TOML text and returns its position. It is needed because the
// decoder does not report field positions. If the field has no line of its own, locate returns the position of the
// enclosing table.
func locate(text, field string) (at unstable.Position) {
	var p unstable.Parser
	p.Reset([]byte(text))
	counts := make(map[string]int) // number of tables in each array so far
	table := ""

	for p.NextExpression() {
		// Keys are relative to the current table.
		e := p.Expression()
		name := ""
		if e.Kind == unstable.KeyValue {
			name = table
		}

		// Build the full name of this line, such as ".folder[1].path". Each [[header]] starts the next table of its
		// array.
		var last *unstable.Node
		for key := e.Key(); key.Next(); {
			last = key.Node()
			name += "." + string(last.Data)
			if e.Kind == unstable.ArrayTable && key.IsLast() {
				counts[name]++
			}
			if n := counts[name]; n > 0 {
				name += fmt.Sprintf("[%d]", n-1)
			}
		}
		if e.Kind != unstable.KeyValue {
			table = name
		}

		// A line matches if it defines the field or an enclosing table. The last match wins.
		rest, isPrefix := strings.CutPrefix("."+field, name)
		atBoundary := rest == "" || rest[0] == '.' || rest[0] == '['
		if isPrefix && atBoundary {
			at = p.Shape(last.Raw).Start
		}
	}
	return at
}
