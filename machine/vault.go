package machine

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"go.uber.org/zap"

	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/internal/secret"
	"coffer/keyring"
	"coffer/upstream"
	"coffer/vault/client"
)

// Vault returns the vault that protects the key with a password. The error is [fs.ErrNotExist] if there is none.
func (m *Machine) Vault() (*client.Client, error) { return keyring.OpenVault(m.Settings.StateDir) }

// CheckVault checks the servers of the vault, then calls [Machine.KeepCard]. The service does this every day. The
// report is nil if this machine uses no vault.
func (m *Machine) CheckVault(ctx context.Context) (*client.Report, error) {
	v, err := m.Vault()
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	key, err := m.Ring.Key()
	if err != nil {
		return nil, err
	}
	report, err := v.Check(ctx, key.Bytes())
	if err != nil {
		return nil, err
	}
	card, err := v.Card(ctx, key.Bytes())
	if err != nil {
		return report, err
	}
	return report, m.KeepCard(ctx, v, card)
}

// KeepCard stores the card on each connected disk, unless the settings forbid it. It also updates the vault's note, a
// list of the targets. With this note, a new machine needs only card and password to find the targets.
func (m *Machine) KeepCard(ctx context.Context, v *client.Client, card client.Card) error {
	key, err := m.Ring.Key()
	if err != nil {
		return err
	}
	var failed error
	var targets []keyring.NoteTarget
	for _, t := range m.targets {
		if err := t.saveCard(ctx, card); err != nil && !errors.Is(err, upstream.ErrUnavailable) {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", t.Name, err))
		}
		n, err := noteTarget(t.Target)
		failed = errors.Join(failed, err)
		targets = append(targets, n)
	}
	return errors.Join(failed, keyring.UpdateNote(ctx, v, key, targets, func(old keyring.NoteTarget) bool {
		c := config.Target{Name: old.Name, URL: old.URL, Region: old.Region}
		return old.URL != "" && testAccessKeys(ctx, c, old.AccessKey, old.SecretKey) != nil
	}))
}

// saveCard stores the card on a disk, unless the settings forbid it.
func (t *Target) saveCard(ctx context.Context, card client.Card) error {
	if t.URL != "" || t.m.Settings.Vault.CardApart {
		return nil
	}
	repo, err := t.newestFolder(ctx)
	if err != nil {
		return err
	}
	return keyring.SaveCard(ctx, repo, card)
}

// AddWay adds a way to open the backups, such as a password, to the public description of each connected target.
func (m *Machine) AddWay(ctx context.Context, way keyring.Method) error {
	key, err := m.Ring.Key()
	if err != nil {
		return err
	}
	err = m.Ring.Merge(key, m.Ring.Profile().With(way))
	for _, t := range m.targets {
		if e := t.SyncKey(ctx); !errors.Is(e, upstream.ErrUnavailable) {
			err = errors.Join(err, e)
		}
	}
	return err
}

func noteTarget(t config.Target) (n keyring.NoteTarget, err error) {
	n = keyring.NoteTarget{Name: t.Name, Disk: t.Disk, Path: t.Path, URL: t.URL, Region: t.Region}
	if t.AccessKeyFile != "" {
		if n.AccessKey, err = secret.Read(t.AccessKeyFile); err == nil {
			n.SecretKey, err = secret.Read(t.SecretKeyFile)
		}
	}
	return n, err
}

// TargetsOfNote returns the targets in content, the note from the vault. It writes their access keys next to the
// settings in file.
func TargetsOfNote(file string, content []byte) (targets []config.Target, err error) {
	all, err := keyring.ParseNote(content)
	for _, n := range all {
		t := config.Target{Name: n.Name, Disk: n.Disk, Path: n.Path, URL: n.URL, Region: n.Region}
		if n.AccessKey != "" {
			err = errors.Join(err, saveAccessKeys(file, &t, n.AccessKey, n.SecretKey))
		}
		targets = append(targets, t)
	}
	return targets, err
}

// FindCard returns the card next to the backups on a disk or in a folder.
func FindCard(ctx context.Context, t config.Target) (client.Card, error) {
	if t.URL != "" {
		return client.Card{}, fs.ErrNotExist
	}
	b, err := OpenStorage(ctx, t)
	if err != nil {
		return client.Card{}, err
	}
	defer b.Close()
	return keyring.FindCard(ctx, b)
}

// Card returns the card, and stores it on connected disks. The daily check stores it on the others. If renew is set,
// Card makes a new card, and the old one stops working.
func (m *Machine) Card(ctx context.Context, renew bool) (client.Card, error) {
	key, err := m.Ring.Key()
	if err != nil {
		return client.Card{}, err
	}
	v, err := m.Vault()
	if err != nil {
		return client.Card{}, err
	}
	get := v.Card
	if renew {
		get = v.NewCard
	}
	card, err := get(ctx, key.Bytes())
	if err != nil {
		return client.Card{}, err
	}
	if err := m.KeepCard(ctx, v, card); err != nil {
		m.options.Log.Warn("the card was not stored on every disk", zap.Error(err))
	}
	return card, nil
}

// VaultFindings converts the result of [Machine.CheckVault] to findings. It is empty if this machine uses no vault.
func (m *Machine) VaultFindings(ctx context.Context) []Finding {
	f := &findings{Machine: m}
	f.vault(ctx)
	return f.all
}

func (f *findings) vault(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, testTimeout)
	defer cancel()
	r, err := f.CheckVault(ctx)
	if r == nil && err == nil {
		return
	}
	switch {
	case r == nil:
		f.fail("vault", err, "try later; the paper key needs no vault")
	case r.Left == 0:
		f.fail("vault", client.ErrSpent, "coffer password")
	case r.Guesses() > 0:
		f.warn("vault", "if that was not you: coffer password --new-card", "%d of 10 tries of your password are used", r.Guesses())
	case r.Renew:
		f.warn("vault", "coffer password", "%q has changed; enter your password again, so that one server may fail", r.Vault)
	default:
		f.ok("vault", "%q: %d tries left, %s, %d needed", r.Vault, r.Left, human.Count(r.Working(), "server"), r.Needed)
	}
	if r != nil && err != nil {
		f.warn("vault", "", "storing the card and the note: %v", err)
	}
}
