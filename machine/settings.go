package machine

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"

	"coffer/internal/config"
)

// secretsFolder is next to the settings file. It contains a file for each secret that the settings need.
const secretsFolder = "secrets"

// savedSettings are stored in each backup, so that "coffer recover" can restore them.
type savedSettings struct {
	Settings string            `json:"settings"` // the text of the file
	Secrets  map[string]string `json:"secrets"`  // contents of the files in secretsFolder, by file name
	Stores   map[string]string `json:"stores"`   // IDs of the targets, by name
}

// exportSettings returns the settings for a backup, with or without secrets. It returns nil if it cannot read them,
// because a backup without settings is better than none.
func (m *Machine) exportSettings(secrets bool) []byte {
	text, err := os.ReadFile(m.File)
	if err != nil {
		return nil
	}
	saved := savedSettings{Settings: string(text), Secrets: make(map[string]string), Stores: make(map[string]string)}
	for _, t := range m.targets {
		if id := t.state().ID; id != none {
			saved.Stores[t.Name] = id.String()
		}
	}
	dir := filepath.Join(filepath.Dir(m.File), secretsFolder)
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

// importSettings converts the settings in a backup to settings for this machine, and writes the secret files.
// missing are the targets without access keys. They are not in u.
func (r *Recovery) importSettings(raw []byte) (u *config.User, missing []config.Target, err error) {
	file, found := r.file, r.settings.Targets[0]
	u = new(config.User)
	var saved savedSettings
	if len(raw) > 0 {
		if err := json.Unmarshal(raw, &saved); err != nil {
			return nil, nil, err
		}
		if u, err = config.ParseUser(saved.Settings); err != nil {
			return nil, nil, err
		}
	}
	for name, secret := range saved.Secrets {
		path := filepath.Join(secretsFolder, filepath.Base(name))
		// Keep a secret that the user has typed or that the vault has returned, because it is newer than the backup.
		// Only a secret from another backup is replaced.
		if r.secrets[path] || !exists(filepath.Join(filepath.Dir(file), path)) {
			r.secrets[path] = true
			err = errors.Join(err, SaveSecret(file, path, secret))
		}
	}
	same := slices.IndexFunc(u.Targets, func(t config.Target) bool { return saved.Stores[t.Name] == r.target.String() })
	if same < 0 { // the target was added after the backup
		same = slices.IndexFunc(u.Targets, func(t config.Target) bool {
			return t.URL == found.URL && t.Disk == found.Disk && t.Path == found.Path
		})
	}
	if same < 0 { // the folder may have another path on this machine
		same = slices.IndexFunc(u.Targets, func(t config.Target) bool { return t.URL == found.URL && t.Name == found.Name })
	}
	targets := []config.Target{found}
	for i, t := range u.Targets {
		switch {
		case i == same:
			targets[0].Name = t.Name
		case t.AccessKeyFile != "" && !exists(filepath.Join(filepath.Dir(file), t.AccessKeyFile)):
			missing = append(missing, t)
		default:
			targets = append(targets, t)
		}
	}
	u.Targets = targets
	return u, missing, err
}
