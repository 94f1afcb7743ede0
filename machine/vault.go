package machine

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"go.uber.org/zap"

	"coffer/internal/config"
	"coffer/internal/secret"
	"coffer/keyring"
	"coffer/upstream"
	"coffer/vault/client"
)

// Vault returns the access to the vault, or [keyring.ErrLocked].
func (m *Machine) Vault() (*client.Client, error) {
	own, _ := m.Ring.All()
	if len(own) == 0 {
		return nil, keyring.ErrLocked
	}
	return keyring.Vault(m.Settings.StateDir, own...), nil
}

// KeepCard stores the card on each connected disk, unless the settings forbid it. It also updates the vault's note, a
// list of the targets. With this note, a new machine needs only card and password to find the targets.
func (m *Machine) KeepCard(ctx context.Context, card client.Card) error {
	return m.keepCard(ctx, card, 0)
}

// keepCard does not wake a disk that had the card less than trust ago.
func (m *Machine) keepCard(ctx context.Context, card client.Card, trust time.Duration) error {
	v, failed := m.Vault()
	if failed != nil {
		return failed
	}
	var targets []keyring.NoteTarget
	for _, t := range m.targets {
		if err := t.saveCard(ctx, card, trust); err != nil && !errors.Is(err, upstream.ErrUnavailable) {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", t.Name, err))
		}
		n, err := noteTarget(t.Target)
		failed = errors.Join(failed, err)
		targets = append(targets, n)
	}
	if m.keyEnds() { // a thief with this key can read its note
		return failed
	}
	return errors.Join(failed, keyring.UpdateNote(ctx, v, targets, func(old keyring.NoteTarget) bool {
		c := config.Target{Name: old.Name, URL: old.URL, Region: old.Region}
		return old.URL != "" && testAccessKeys(ctx, c, old.AccessKey, old.SecretKey) != nil
	}))
}

func cardSum(card client.Card) uint32 { return crc32.ChecksumIEEE([]byte(card.Code)) }

// saveCard stores the card on a disk, unless the settings forbid it.
func (t *Target) saveCard(ctx context.Context, card client.Card, trust time.Duration) error {
	if s := t.state(); t.URL != "" || t.m.Settings.Vault.CardApart || s.Card == cardSum(card) && time.Since(time.Unix(s.CardSeen, 0)).Abs() < trust {
		return nil
	}
	repo, err := t.newestFolder(ctx)
	if err == nil {
		err = keyring.SaveCard(ctx, repo, card)
	}
	if err != nil {
		return err
	}
	return t.update(func(s *targetState) { s.Card, s.CardSeen = cardSum(card), time.Now().Unix() })
}

// OldCards returns a warning for each disk that has another card than this one.
func (m *Machine) OldCards(card client.Card) []Finding {
	f := &findings{Machine: m}
	for _, t := range m.targets {
		if sum := t.state().Card; sum != 0 && sum != cardSum(card) && !m.Settings.Vault.CardApart {
			f.warn("vault", "Plug it in.", "%q still has the old card", t.Name)
		}
	}
	return f.all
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

// rcloneOptions matches an address that configures rclone itself. An option such as "ssh" names a command.
var rcloneOptions = regexp.MustCompile(`^rclone:(:|[^:]*,)`)

// TargetsOfNote returns the targets in content, the note from the vault. It writes their access keys next to the
// settings in file. It leaves out the targets in working, because their access keys may be newer.
//
// A thief with the key can write the note. So it also leaves out a target if its name or address could make coffer
// write elsewhere or run a command.
func TargetsOfNote(file string, content []byte, working ...config.Target) (targets []config.Target, err error) {
	all, err := keyring.ParseNote(content)
	for _, n := range all.Targets {
		if !filepath.IsLocal(n.Name) || rcloneOptions.MatchString(n.URL) || slices.ContainsFunc(working, func(t config.Target) bool { return t.Name == n.Name }) {
			continue
		}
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

// Card returns the card, and stores it on connected disks. The hourly check stores it on the others. If renew is set,
// Card makes a new card, and the old one stops working.
func (m *Machine) Card(ctx context.Context, renew bool) (client.Card, error) {
	v, err := m.Vault()
	if err != nil {
		return client.Card{}, err
	}
	card, err := v.Card(ctx, renew)
	if err != nil {
		return client.Card{}, err
	}
	if err := m.KeepCard(ctx, card); err != nil {
		m.options.Log.Warn("the card was not stored on every disk", zap.Error(err))
	}
	return card, nil
}
