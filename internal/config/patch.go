package config

import (
	"errors"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/pelletier/go-toml/v2"
	"github.com/pelletier/go-toml/v2/unstable"
)

// patch edits the text of a configuration file so that it decodes to want. It touches only the lines that differ,
// never deletes a comment, and comments out settings that this version does not know.
//
// As a safeguard, the result is parsed and compared with want. If they differ, patch comments out the whole text and
// appends the new configuration.
//
// No library does this job for us. go-toml and BurntSushi/toml drop comments and layout when they decode, and an editor
// of syntax trees would replace only [parseLines], because most of this file decides which lines correspond to which
// settings. go-toml's unstable parser supplies nothing but positions, and if an update changed them, TestPatch would
// fail and the safeguard would still keep the settings correct.
func patch(text string, want *Settings) (string, error) {
	wanted, err := want.Encode()
	if err != nil {
		return "", err
	}

	// rewritten is the fallback for a text that cannot be patched.
	rewritten := commentOut(text) + "\n" + wanted
	known := disableUnknown(text)
	have, current, err := normalize(known)
	if err != nil {
		return rewritten, nil
	}

	// Preserve Windows line endings.
	newline := "\n"
	if n := strings.Count(known, "\r\n"); n > 0 && n == strings.Count(known, "\n") {
		newline = "\r\n"
	}

	// file has the lines as the user wrote them. current and wanted are both in the encoder's form, so a comparison of
	// their lines shows which settings differ.
	file := parseLines(strings.ReplaceAll(known, newline, "\n"), have)
	goal := parseLines(wanted, want)
	file = file.update(parseLines(current, have), goal).addMissing(goal)
	result := strings.ReplaceAll(file.String(), "\n", newline)

	if _, meaning, err := normalize(result); err != nil || meaning != wanted {
		return rewritten, nil
	}
	return result, nil
}

// normalize parses text and also returns its canonical encoding, which is the same for all equivalent texts.
func normalize(text string) (s *Settings, normal string, err error) {
	if s, err = Parse(text); err != nil {
		return nil, "", err
	}
	normal, err = s.Encode()
	return s, normal, err
}

// disableUnknown turns the lines and tables with unknown settings into comments.
func disableUnknown(text string) string {
	s := new(Settings)
	err := toml.NewDecoder(strings.NewReader(text)).DisallowUnknownFields().Decode(s)
	unknown, found := errors.AsType[*toml.StrictMissingError](err)
	if !found {
		return text
	}

	file := parseLines(text, s)
	row := 1
	inUnknownTable := false
	for i, l := range file {
		next := row + strings.Count(l.text, "\n")
		isUnknown := slices.ContainsFunc(unknown.Errors, func(e toml.DecodeError) bool {
			at, _ := e.Position()
			return row <= at && at < next
		})
		row = next

		if l.isHeader() {
			inUnknownTable = isUnknown
		}
		if isUnknown || inUnknownTable {
			file[i].text = commentOut(l.text)
		}
	}
	return file.String()
}

// setLine matches each line that is neither empty nor a comment.
var setLine = regexp.MustCompile(`(?m)^[ \t]*[^#\s]`)

func commentOut(text string) string { return setLine.ReplaceAllString(text, "#$0") }

// keyPath names a setting or a table, such as {"target", "Backup", "lock", "days"}. See [Settings.elementName].
type keyPath []string

// within reports whether outer is a prefix of p, meaning that p names the same key or one nested under it.
func (p keyPath) within(outer keyPath) bool {
	return len(p) >= len(outer) && slices.Equal(p[:len(outer)], outer)
}

// elementName returns an identifier for element i of a TOML array of tables, such as the name of a [[target]]. Unlike
// the index, it stays valid in a [keyPath] when earlier elements are removed.
func (s *Settings) elementName(array string, i int) string {
	// The decoder may have skipped tables, for example [[folder]] before [[Folder]].
	switch {
	case array == "folder" && i < len(s.Folders):
		return s.Folders[i].Path + s.Folders[i].Bucket
	case array == "target" && i < len(s.Targets):
		return s.Targets[i].Name
	case array == "s3.key" && i < len(s.S3.Keys):
		return s.S3.Keys[i].AccessKey
	}
	return strconv.Itoa(i)
}

// line is a header, a setting, a comment or an empty line. A setting may continue over several lines of the file.
type line struct {
	text  string        // ends with "\n"
	kind  unstable.Kind // KeyValue, Table or ArrayTable; otherwise, the other fields are empty
	path  keyPath
	table keyPath // of the last header, up to this line
	value span
	items []item // of a list of strings
}

// span is a part of the text of a line, in bytes.
type span struct{ from, to int }

// item is a string in a list.
type item struct {
	span
	decoded string
}

func (l line) part(s span) string { return l.text[s.from:s.to] }
func (l line) isHeader() bool     { return l.kind == unstable.Table || l.kind == unstable.ArrayTable }
func (l line) isEmpty() bool      { return strings.TrimSpace(l.text) == "" }

// lines is a configuration file.
type lines []line

func (file lines) String() string {
	var b strings.Builder
	for _, l := range file {
		b.WriteString(l.text)
	}
	return b.String()
}

// parseLines splits valid TOML into headers, settings, comments and blank lines, recording key paths and the position
// of each value. The settings s must have been decoded from the same text. They are used to identify array elements
// such as a [[target]] by name.
func parseLines(text string, s *Settings) (file lines) {
	if !strings.HasSuffix(text, "\n") {
		text += "\n"
	}

	var p unstable.Parser
	p.Reset([]byte(text))
	counts := make(map[string]int) // number of tables in each array so far
	var table keyPath
	done := 0
	for p.NextExpression() {
		e := p.Expression()
		l := line{kind: e.Kind}
		if !l.isHeader() {
			l.path = slices.Clone(table)
		}

		keyEnd := 0
		for key := e.Key(); key.Next(); {
			keyEnd = spanOf(key.Node(), 0).to

			// The decoder ignores the case of keys.
			l.path = append(l.path, strings.ToLower(string(key.Node().Data)))
			array := strings.Join(l.path, ".")
			if e.Kind == unstable.ArrayTable && key.IsLast() {
				counts[array]++
			}
			if n := counts[array]; n > 0 {
				l.path = append(l.path, s.elementName(array, n-1))
			}
		}

		start := strings.LastIndexByte(text[:keyEnd], '\n') + 1
		if l.isHeader() {
			table = l.path
		} else {
			l.value.from = len(text) - len(strings.TrimLeft(text[keyEnd:], " \t=")) - start
			l.value.to = spanOf(e, start).to
			l.items = itemsOf(e.Value(), start)
		}

		file = append(file, plainLines(text[done:start])...)
		done = start + l.value.to
		done += strings.IndexByte(text[done:], '\n') + 1
		l.text = text[start:done]
		l.table = table
		file = append(file, l)
	}
	return append(file, plainLines(text[done:])...)
}

// spanOf returns the position of n relative to the offset start.
func spanOf(n *unstable.Node, start int) span {
	from := int(n.Raw.Offset) - start
	return span{from, from + int(n.Raw.Length)}
}

// itemsOf returns the strings in a TOML array, with their positions relative to the given offset.
func itemsOf(value *unstable.Node, start int) (all []item) {
	for child := value.Children(); child.Next(); {
		if n := child.Node(); n.Kind == unstable.String {
			all = append(all, item{spanOf(n, start), string(n.Data)})
		}
	}
	return all
}

// plainLines splits text that contains only comments and blank lines.
func plainLines(text string) (all lines) {
	for one := range strings.Lines(text) {
		all = append(all, line{text: one})
	}
	return all
}

// at returns the lines of a setting or a table.
func (file lines) at(path keyPath) lines {
	return slices.DeleteFunc(slices.Clone(file), func(l line) bool { return !l.path.within(path) })
}

// last returns the index of the last table header or setting that satisfies the predicate, or -1.
func (file lines) last(fits func(line) bool) int {
	for i, l := range slices.Backward(file) {
		if l.path != nil && fits(l) {
			return i
		}
	}
	return -1
}

// update rewrites the file's changed settings and removes its deleted ones. The arguments are the old and the new
// configuration, as formatted by [Settings.Encode]. A changed inline table is removed, for [lines.addMissing] to add back
// as a regular table.
func (file lines) update(have, want lines) (result lines) {
	var removed []keyPath
	for i, l := range file {
		wanted := want.at(l.path)
		changed := l.path != nil && have.at(l.path).String() != wanted.String()
		becomesSection := !l.isHeader() && slices.ContainsFunc(wanted, line.isHeader)
		if changed && (len(wanted) == 0 || becomesSection) {
			removed = append(removed, l.path)
		}

		isRemoved := slices.ContainsFunc(removed, l.path.within)
		switch {
		case isRemoved && file.hasCommentNear(i):
			// Comment the line out, since deleting it would make the nearby comment appear to describe other lines.
			result = append(result, line{text: commentOut(l.text)})
		case isRemoved:
			if n := len(result); l.isHeader() && n > 0 && result[n-1].isEmpty() {
				result = result[:n-1]
			}
		case changed && !l.isHeader():
			l.text = l.text[:l.value.from] + l.newValue(wanted[0]) + l.text[l.value.to:]
			result = append(result, l)
		default:
			result = append(result, l)
		}
	}
	return result
}

// hasCommentNear reports whether the block of non-blank lines around line i contains a "#", which probably starts a
// comment.
func (file lines) hasCommentNear(i int) bool {
	from, to := i, i
	for from > 0 && !file[from-1].isEmpty() {
		from--
	}
	for to < len(file) && !file[to].isEmpty() {
		to++
	}
	return strings.Contains(file[from:to].String(), "#")
}

// commaOrComment matches everything but whitespace between the items of a list.
var commaOrComment = regexp.MustCompile(`,|(#.*)`)

// newValue returns the value of the given line, formatted to replace the value of l. If l holds a multi-line list, the
// result preserves its layout and comments.
func (l line) newValue(want line) string {
	old := l.part(l.value)
	if old[0] != '[' || !strings.Contains(old, "\n") {
		return want.part(want.value)
	}

	// between returns the spaces and comments between two items. It drops the comma, because each item that stays gets
	// a new one.
	between := func(from, to int) string { return commaOrComment.ReplaceAllString(l.text[from:to], "$1") }
	text := ""
	indent := "  "
	done := l.value.from
	missing := want.items
	for _, it := range l.items {
		space := between(done, it.from)
		if i := strings.LastIndexByte(space, '\n'); i >= 0 {
			indent = space[i+1:]
		}
		text += space
		done = it.to

		if len(missing) > 0 && missing[0].decoded == it.decoded {
			text += l.part(it.span) + ","
			missing = missing[1:]
		} else if endsLine := strings.TrimLeft(l.text[done:], ", \t")[0] == '\n'; endsLine {
			text = strings.TrimSuffix(text, "\n"+indent)
		}
	}

	text = strings.TrimSpace(text + between(done, l.value.to-1))
	for _, it := range missing {
		text += "\n" + indent + want.part(it.span) + ","
	}
	return text + "\n]"
}

// addMissing adds the settings and array elements that the desired configuration has but the file lacks, and returns
// the updated file.
func (file lines) addMissing(want lines) lines {
	var header line
	for _, w := range want {
		if w.isHeader() {
			header = w
		}
		hasIt := func(l line) bool { return slices.Equal(l.path, w.path) || (!l.isHeader() && w.path.within(l.path)) }
		switch {
		case file.last(hasIt) >= 0:
		case w.kind == unstable.ArrayTable:
			file = file.addHeader(w)
		case w.kind == unstable.KeyValue:
			file = file.addSetting(header, w)
		}
	}
	return file
}

// addSetting inserts the setting w after the last line of the table that it belongs to. If the file lacks that table,
// the given table header is inserted first.
func (file lines) addSetting(header, w line) lines {
	// A table may also consist of dotted keys below an outer header.
	i := file.last(func(l line) bool { return l.path.within(w.table) && w.table.within(l.table) })
	if i < 0 && w.table == nil {
		return slices.Insert(file, file.sectionEnd(-1), w)
	}
	if i < 0 {
		return file.addHeader(header).addSetting(header, w)
	}

	w.table = file[i].table
	w.text = strings.Join(w.path[len(w.table):], ".") + " = " + w.part(w.value) + "\n"
	return slices.Insert(file, i+1, w)
}

// addHeader inserts a section header after the most closely related sections, so that a new [[target]] follows the
// other targets. Sections are related if their key paths share a prefix. If none is, the header goes at the end of the
// file.
func (file lines) addHeader(header line) lines {
	after := len(file) - 1
	for n := range header.path {
		if i := file.last(func(l line) bool { return l.path.within(header.path[:n+1]) }); i >= 0 {
			after = i
		}
	}
	return slices.Insert(file, file.sectionEnd(after), line{text: "\n"}, header)
}

// sectionEnd returns the index just past the TOML section that contains line i. The section excludes trailing blank
// lines and any comment directly above the next table header.
func (file lines) sectionEnd(i int) int {
	end := len(file)
	if next := slices.IndexFunc(file[i+1:], line.isHeader); next >= 0 {
		end = i + 1 + next
		for end > 0 && file[end-1].path == nil && !file[end-1].isEmpty() {
			end--
		}
	}
	for end > 0 && file[end-1].isEmpty() {
		end--
	}
	return end
}
