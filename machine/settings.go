package machine

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"

	"coffer/internal/config"
	"coffer/internal/textfile"
)

// SecretsFolder is the directory next to the configuration file that holds its secrets, one per file.
const SecretsFolder = "secrets"

// SavedSettings are stored in each backup, so that "coffer recover" can restore them.
type SavedSettings struct {
	Settings string            `json:"settings"` // the text of the file
	Secrets  map[string]string `json:"secrets"`  // the files in SecretsFolder by name, except [Machine.AccessKeyFiles]
	Targets  map[string]string `json:"targets"`  // IDs of the targets, by name

	// KeepInForce is set while a retention policy in Settings is unconfirmed, so that a recovery does not confirm it. It is also
	// set if any source has its own policy, which other machines respect.
	KeepInForce *config.Policies `json:"keep_in_force,omitempty"`
}

// settingsText returns the contents of the configuration file. If the file is missing or invalid, which would break a
// recovery, it returns the text that is currently in effect instead.
func (m *Machine) settingsText() string {
	text, err := textfile.Read(m.File)
	cfg, parseErr := config.Parse(string(text))
	if parseErr == nil {
		_, parseErr = cfg.Completed(filepath.Dir(m.File))
	}
	if err != nil || parseErr != nil {
		return m.loadedText
	}
	return string(text)
}

// exportSettings returns the JSON-encoded [SavedSettings] for a snapshot, skipping unreadable secrets. It returns nil
// if the configuration is unreadable, because a backup without it is better than none.
func (m *Machine) exportSettings(keepInForce config.Policies, withSecrets bool) []byte {
	text := m.settingsText()
	if text == "" {
		return nil
	}

	saved := SavedSettings{Settings: text, Secrets: make(map[string]string), Targets: make(map[string]string)}
	if m.Settings.Keep.KeepsLess(keepInForce.Keep) || len(keepInForce.Sources) > 0 {
		saved.KeepInForce = &keepInForce
	}
	for _, t := range m.targets {
		if id := t.State().ID; id != zeroID {
			saved.Targets[t.Name] = id.String()
		}
	}

	accessKeys := m.AccessKeyFiles()
	for _, file := range m.secretFiles() {
		if !withSecrets || slices.Contains(accessKeys, file) {
			continue
		}
		if secret, err := os.ReadFile(file); err == nil {
			saved.Secrets[filepath.Base(file)] = string(secret)
		}
	}

	b, err := json.Marshal(saved)
	if err != nil {
		return nil
	}
	return b
}

// secretFiles returns the absolute paths of the files in [SecretsFolder], or nil if that folder does not exist.
func (m *Machine) secretFiles() (files []string) {
	dir, _ := filepath.Abs(filepath.Join(filepath.Dir(m.File), SecretsFolder))
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		files = append(files, filepath.Join(dir, e.Name()))
	}
	return files
}
