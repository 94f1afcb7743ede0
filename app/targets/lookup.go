package targets

import (
	"cmp"
	"path"
	"path/filepath"

	"coffer/app/op"
	"coffer/internal/config"
	"coffer/machine"
)

// Select returns the named target, or all targets if name is empty.
func Select(m *machine.Machine, name string) ([]*machine.Target, error) {
	if name == "" {
		return m.Targets(), nil
	}
	t, err := m.Target(name)
	return []*machine.Target{t}, err
}

// At returns the target of m that is at location, or in a folder there. It returns nil if there is none.
func At(m *machine.Machine, location string) *machine.Target {
	return cmp.Or(exactlyAt(m, location), exactlyAt(m, config.TrimStray(location)))
}

func exactlyAt(m *machine.Machine, location string) *machine.Target {
	// The same address may be spelled with escapes or a final slash.
	wanted, err := config.ParseURL(nativeAddress(location))
	for _, t := range m.Targets() {
		at, _ := t.Location() // the settings are valid
		_, inside := config.Within(location, t.Dir())
		if (err == nil && at == wanted) || (t.URL == "" && inside) {
			return t
		}
	}
	return nil
}

// FolderOf returns the name of the folder that holds t on a disk or bucket shared with other people.
func FolderOf(t config.Target) string { return path.Base(filepath.ToSlash(t.Path) + t.URL) }

// IsBucket reports whether t is at an S3 service.
func IsBucket(t config.Target) bool {
	at, _ := t.Location()
	return at.Kind == config.KindS3
}

// openTarget reads the settings again, and returns one of their targets.
func openTarget(s *op.Session, name string) (*machine.Target, error) {
	m, err := s.OpenToWrite()
	if err != nil {
		return nil, err
	}
	return m.Target(name)
}

// locationOf returns the argument that names t in a command.
func locationOf(t config.Target) string { return cmp.Or(config.HideOptions(t.URL), t.Dir()) }
