package config

import "strings"

// Heirs is the text on the sheets of "coffer heirs".
type Heirs struct {
	Owner  string   `toml:"owner,omitempty"`  // the owner's name in the family
	People []string `toml:"people,omitempty"` // three names with telephone numbers, in the order of the sheets
	Place  string   `toml:"place,omitempty"`  // where the disk is
}

// Names returns the people without their telephone numbers.
func (h Heirs) Names() (all []string) {
	for _, p := range h.People {
		if end := strings.IndexAny(p, ",(+0123456789"); end > 0 {
			p = p[:end]
		}
		all = append(all, strings.TrimSpace(p))
	}
	return all
}

// SetHeirs replaces the table [heirs] in the settings. The zero value removes it.
func SetHeirs(file string, h Heirs) error {
	table, err := encode(&User{Heirs: h})
	if err != nil {
		return err
	}
	return edit(file, func(text string, _ *User) (string, error) {
		text, err := removeTable(text, "heirs")
		return strings.TrimSpace(strings.TrimSpace(text)+"\n\n"+table) + "\n", err
	})
}
