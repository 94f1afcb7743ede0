package config

import (
	"errors"
	"slices"
	"strings"
)

func textOf(all []part) string {
	var b strings.Builder
	for _, p := range all {
		b.WriteString(p.own + p.rest)
	}
	return b.String()
}

// within reports whether field is a table, or a key or table in it.
func within(field, table string) bool { return field == table || strings.HasPrefix(field, table+".") }

// findTable returns the index of a table such as "folder[1]".
func findTable(all []part, table string) int {
	return slices.IndexFunc(all, func(p part) bool { return p.head && p.field == table })
}

// errBraces means that a table has no header of its own in the file, as in folder = [{path = "/a"}].
var errBraces = errors.New("coffer cannot change settings in braces {...}; change them in an editor: coffer config edit")

// replaceTable replaces a table, also the tables within it. It keeps the order of the tables, because the first
// target is the default for the gateway.
func replaceTable(text, table, by string) (string, error) {
	all, _, err := parse(text)
	if err != nil {
		return "", err
	}
	begin := findTable(all, table)
	if begin < 0 {
		return "", errBraces
	}
	end := begin + 1
	for end < len(all) && within(all[end].field, table) {
		end++
	}
	about := strings.TrimLeft(all[end-1].rest, "\n") // comments about the next table
	return textOf(slices.Replace(all, begin, end, part{own: by, rest: about})), nil
}

// removeTable removes all settings in a table, but not the comments.
func removeTable(text, table string) (string, error) {
	all, _, err := parse(text)
	for i, p := range all {
		if within(p.field, table) {
			all[i] = part{rest: strings.TrimLeft(p.rest, "\n")}
		}
	}
	return textOf(all), err
}

// setKey sets a key in a table. The table "" is the top of the file. An empty value removes the key.
func setKey(text, table, key, value string) (string, error) {
	all, _, err := parse(strings.TrimRight(text, "\n") + "\n")
	if err != nil {
		return "", err
	}
	line := ""
	if value != "" {
		line = key + " = " + value + "\n"
	}
	if i := slices.IndexFunc(all, func(p part) bool { return p.field == join(table, key) }); i >= 0 {
		all[i].own = line
		return textOf(all), nil
	}
	i := findTable(all, table)
	switch {
	case i >= 0:
		for i+1 < len(all) && !all[i+1].head {
			i++
		}
		all[i].own += line
	case strings.HasSuffix(table, "]"):
		return "", errBraces
	case value != "":
		all = append(all, part{own: "\n[" + table + "]\n" + line})
	}
	return textOf(all), nil
}
