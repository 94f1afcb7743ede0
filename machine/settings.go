package machine

import (
	"encoding/json"
	"os"
	"path/filepath"
)

// SecretsFolder is next to the settings file. It contains a file for each secret that the settings need.
const SecretsFolder = "secrets"

// SavedSettings are stored in each backup, so that "coffer recover" can restore them.
type SavedSettings struct {
	Settings string            `json:"settings"` // the text of the file
	Secrets  map[string]string `json:"secrets"`  // contents of the files in SecretsFolder, by file name
	Stores   map[string]string `json:"stores"`   // IDs of the targets, by name
}

// exportSettings returns the settings for a backup, with or without secrets. It returns nil if it cannot read them,
// because a backup without settings is better than none.
func (m *Machine) exportSettings(secrets bool) []byte {
	text, err := os.ReadFile(m.File)
	if err != nil {
		return nil
	}
	saved := SavedSettings{Settings: string(text), Secrets: make(map[string]string), Stores: make(map[string]string)}
	for _, t := range m.targets {
		if id := t.State().ID; id != none {
			saved.Stores[t.Name] = id.String()
		}
	}
	dir := filepath.Join(filepath.Dir(m.File), SecretsFolder)
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if secret, err := os.ReadFile(filepath.Join(dir, e.Name())); err == nil && secrets {
			saved.Secrets[e.Name()] = string(secret)
		}
	}
	b, err := json.Marshal(saved)
	if err != nil {
		return nil
	}
	return b
}
