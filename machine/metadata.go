package machine

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"

	"coffer/internal/config"
	"coffer/internal/secret"
	"coffer/internal/statefile"
	"coffer/keyring"
)

// ownTargetsFile is in the state folder. It lists the addresses in the vault's metadata that belong to this machine.
// Other machines with the same key share the metadata, so a machine removes only its own addresses.
const ownTargetsFile = "metadata-targets.json"

// SyncMetadata updates the list of backup targets stored in the vault to match m's configuration. A password recovery
// returns this metadata along with the backup key, which tells a new machine where the backups are.
//
// SyncMetadata does nothing while the key is being replaced. If it fails, the next call completes the update.
func (m *Machine) SyncMetadata(ctx context.Context) error {
	// The key may be getting replaced because it was stolen, and the attacker could read new access keys from its
	// metadata.
	if m.Ring.State().Retiring() {
		return nil
	}

	// An unreadable access key does not stop the update. Its target is still listed, and the error is returned at the
	// end, unless the key has not been entered yet, as after a recovery. The status reports that for the target.
	var targets []keyring.MetadataTarget
	var accessKeyErr error
	for _, t := range m.Settings.Targets {
		entry, err := metadataTarget(t)
		entry.AskForKey = err != nil
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			accessKeyErr = errors.Join(accessKeyErr, fmt.Errorf("reading the access key of %q: %w", t.Name, err))
		}
		targets = append(targets, entry)
	}
	versioned, unversioned := m.stripAccessKeys(ctx, targets)

	// own holds this machine's current addresses plus the former ones to remove. Record them before the update,
	// because the vault may apply it even if the response is lost.
	own, err := m.claimMetadata(m.Settings.Targets)
	if err != nil {
		return errors.Join(accessKeyErr, err)
	}

	// An access key that may stay in the vault is replaced only if it fails, because another machine may have stored a
	// better one.
	replace := func(old keyring.MetadataTarget) bool {
		if !unversioned[old.URL] {
			return versioned[old.URL]
		}
		if old.AskForKey {
			return true
		}
		c := config.Target{Name: old.Name, URL: old.URL, Region: old.Region}
		if own, err := m.Target(old.URL); err == nil {
			c.CAFile = own.CAFile
		}
		const large = false
		_, err := tryAccessKeys(ctx, c, old.AccessKey, old.SecretKey, large)
		return err != nil
	}
	if err := keyring.UpdateMetadata(ctx, m.VaultClient(), own, targets, replace); err != nil {
		return errors.Join(accessKeyErr, err)
	}

	// The vault has dropped the former addresses, so forget them locally too. Since own includes all current
	// addresses, equal lengths mean that there were none.
	current := metadataTargets(m.Settings.Targets)
	if len(own) == len(current) {
		return accessKeyErr
	}
	return errors.Join(accessKeyErr, m.ownTargets().Update(func(own *[]keyring.MetadataTarget) { *own = current }))
}

// stripAccessKeys removes dangerous S3 credentials from entries before they are stored in the vault. Anyone with the
// backup key could read them there and destroy a bucket's old object versions. Credentials are therefore kept only if
// all their buckets are known to be unversioned. entries[i] must describe the ith configured target.
//
// The results are sets of target URLs. A target counts as versioned if any bucket with the same credentials is
// versioned. It is in neither set if that could not be determined.
func (m *Machine) stripAccessKeys(
	ctx context.Context, entries []keyring.MetadataTarget,
) (versioned, unversioned map[string]bool) {
	dangerous := make(map[string]bool)
	unknown := make(map[string]bool)
	for i, t := range m.Settings.Targets {
		if key := entries[i].AccessKey; key != "" {
			keeps, err := KeepsVersions(ctx, t)
			dangerous[key] = dangerous[key] || keeps
			unknown[key] = unknown[key] || err != nil
		}
	}

	versioned = make(map[string]bool)
	unversioned = make(map[string]bool)
	for i := range entries {
		e := &entries[i]
		if e.AskForKey {
			continue // this machine has no key, so the vault keeps the one that it has
		}
		if !dangerous[e.AccessKey] && !unknown[e.AccessKey] {
			unversioned[e.URL] = e.URL != ""
			continue
		}
		versioned[e.URL] = dangerous[e.AccessKey]
		e.AccessKey = ""
		e.SecretKey = ""
		e.AskForKey = true
	}
	return versioned, unversioned
}

// ClaimMetadata records this machine as a user of the given targets. This allows [Machine.SyncMetadata] to remove them
// from the vault's list of targets once they are no longer configured.
func (m *Machine) ClaimMetadata(targets []config.Target) error {
	_, err := m.claimMetadata(targets)
	return err
}

// claimMetadata adds the targets to this machine's local list of past and current targets, and returns the whole list.
// The list keeps this machine from removing other machines' targets from the metadata that they share in the vault.
func (m *Machine) claimMetadata(targets []config.Target) ([]keyring.MetadataTarget, error) {
	var all []keyring.MetadataTarget
	err := m.ownTargets().Update(func(own *[]keyring.MetadataTarget) {
		for _, address := range metadataTargets(targets) {
			if !slices.Contains(*own, address) {
				*own = append(*own, address)
			}
		}
		all = *own
	})
	return all, err
}

func (m *Machine) ownTargets() statefile.File[[]keyring.MetadataTarget] {
	return statefile.JSON[[]keyring.MetadataTarget](filepath.Join(m.Settings.StateDir, ownTargetsFile))
}

// metadataTargets converts targets to vault metadata entries that hold only the address, without a name or
// credentials.
func metadataTargets(targets []config.Target) (all []keyring.MetadataTarget) {
	for _, t := range targets {
		all = append(all, keyring.MetadataTarget{Disk: t.Disk, Path: t.Path, URL: t.URL})
	}
	return all
}

// metadataTarget returns the entry for t in the metadata, with its access key. If the key is unreadable, it returns the
// rest of the entry together with the error.
func metadataTarget(t config.Target) (n keyring.MetadataTarget, err error) {
	n = keyring.MetadataTarget{Name: t.Name, Disk: t.Disk, Path: t.Path, URL: t.URL, Region: t.Region}
	if t.AccessKeyFile == "" {
		return n, nil
	}
	if n.AccessKey, err = readAccessKey(t.AccessKeyFile); err != nil {
		return n, err
	}
	n.SecretKey, err = readAccessKey(t.SecretKeyFile)
	return n, err
}

// readAccessKey reads a private file with an access key or a secret key.
func readAccessKey(file string) (string, error) {
	text, err := secret.Read(file)
	if err != nil {
		return "", err
	}

	key, err := secret.AccessKey(text)
	if err != nil {
		return "", fmt.Errorf("%s: %w", file, err)
	}
	return key, nil
}

// rcloneOptions matches an address that configures rclone itself. An option such as "ssh" names a command.
var rcloneOptions = regexp.MustCompile(`^rclone:(:|[^:]*,)`)

// TargetsOfMetadata returns the backup targets listed in metadata recovered from a vault. It omits the targets passed
// in, because the caller may have newer S3 credentials for them. Returned credentials are held only in memory, and are
// empty if the user must supply them.
//
// An attacker with the backup key can modify the metadata, so unsafe entries are dropped: names that allow path
// traversal, and addresses that could make rclone run a command.
func TargetsOfMetadata(content []byte, working ...config.Target) ([]config.Target, error) {
	metadata, err := keyring.ParseMetadata(content)
	if err != nil {
		return nil, err
	}

	var targets []config.Target
	for _, n := range metadata.Targets {
		t := config.Target{Name: n.Name, Disk: n.Disk, Path: n.Path, URL: n.URL, Region: n.Region}
		hostile := !filepath.IsLocal(n.Name) || rcloneOptions.MatchString(n.URL)
		if hostile || slices.ContainsFunc(working, t.SameAddress) {
			continue
		}
		if n.AccessKey != "" || n.AskForKey {
			t.Keys = &config.AccessKeys{Access: n.AccessKey, Secret: n.SecretKey}
		}
		targets = append(targets, t)
	}
	return targets, nil
}
