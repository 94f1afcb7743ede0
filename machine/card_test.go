package machine

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"coffer/keyring"
	"coffer/test/testfiles"
	"coffer/vault/client"
)

func TestOutdatedCard(t *testing.T) {
	current := client.Card{Address: "anna:8470,ben:8470", Code: "code"}
	sum := cardChecksum(current)
	for _, c := range []struct {
		name string
		disk State
		old  bool
	}{
		{"no card", State{}, false},
		{"a card from before addresses were recorded", State{CardChecksum: sum}, false},
		{"a server was added", State{CardChecksum: sum, CardAddress: "ben:8470"}, false},
		{"the only server was replaced", State{CardChecksum: sum, CardAddress: "cleo:8470"}, true},
		{"another code", State{CardChecksum: sum + 1, CardAddress: current.Address}, true},
	} {
		if got := c.disk.hasOutdatedCard(current); got != c.old {
			t.Errorf("%s: got %t", c.name, got)
		}
	}
}

// newCardTarget returns a machine's only target, which appears to be in dir.
func newCardTarget(t *testing.T, dir string) *Target {
	t.Setenv("HOME", t.TempDir())
	target := newTestTarget(t)
	target.Path = dir
	target.Machine.targets = []*Target{target}
	testfiles.Write(t, dir, keyring.TargetName, "")
	return target
}

func holdsCard(t *testing.T, target *Target) bool {
	_, err := target.backend.Head(t.Context(), keyring.Folder(target.BackupKeys().NewestRepository())+"card.txt")
	return err == nil
}

// A folder such as ~/OneDrive has no sign that it is uploaded.
func TestCardOnHomeDisk(t *testing.T) {
	card := client.Card{Address: "anna:8470", Code: "code"}
	target := newCardTarget(t, t.TempDir())
	m := target.Machine
	testfiles.Must(t, m.Ring.Add(keyring.Method{Kind: keyring.MethodPaper}))
	testfiles.Must(t, saveCard(t.Context(), target, card, 0))
	if holdsCard(t, target) || m.DisksSuffice(card) || len(m.ExposedCards()) > 0 {
		t.Fatal("the card was stored unasked")
	}

	// A card that is there already follows a replacement, even if this machine has no record of it.
	repo, err := target.BackupKeys().NewestBackend(t.Context())
	testfiles.Must(t, errors.Join(err, keyring.SaveCard(t.Context(), repo, card, "coffer recover")))
	card.Code = "next"
	testfiles.Must(t, saveCard(t.Context(), target, card, 0))
	if target.State().CardChecksum != cardChecksum(card) || m.DisksSuffice(card) || len(m.ExposedCards()) != 1 {
		t.Fatal("an existing card is not refreshed, or not reported")
	}

	removed, err := m.RemoveExposedCards(t.Context())
	testfiles.Must(t, errors.Join(err, saveCard(t.Context(), target, card, 0)))
	if len(removed) != 1 || holdsCard(t, target) || len(m.ExposedCards()) > 0 {
		t.Error("the card stays although the owner has a copy")
	}
}

// The empty mount point of a backup disk is on the home folder's disk.
func TestUnpluggedDiskKeepsCard(t *testing.T) {
	card := client.Card{Address: "anna:8470", Code: "code"}
	target := newCardTarget(t, testfiles.OtherDisk(t))
	testfiles.Must(t, saveCard(t.Context(), target, card, 0))
	target.Path = t.TempDir()
	if m := target.Machine; !m.DisksSuffice(card) || len(m.ExposedCards()) > 0 {
		t.Error("the disk is taken for a folder beside the home folder")
	}
}

// Anyone with the card can use up the ten guesses. But without a paper key, a stored card may be the owner's only one.
func TestWhichTargetsHoldTheCard(t *testing.T) {
	card := client.Card{Address: "anna:8470", Code: "code"}
	for _, c := range []struct {
		name                                   string
		hadCard, synced, separate, paper, want bool
	}{
		{name: "a backup disk", paper: true, want: true},
		{name: "the owner keeps it separately", separate: true},
		{name: "a synced folder", synced: true},
		{name: "a folder that is synced now", hadCard: true, synced: true, paper: true},
		{name: "the same without a paper key", hadCard: true, synced: true, want: true},
	} {
		target := newCardTarget(t, testfiles.OtherDisk(t))
		target.Machine.Settings.Vault.SeparateCard = c.separate
		if c.paper {
			testfiles.Must(t, target.Machine.Ring.Add(keyring.Method{Kind: keyring.MethodPaper}))
		}
		if c.hadCard {
			testfiles.Must(t, saveCard(t.Context(), target, card, 0))
		}
		if c.synced {
			testfiles.Must(t, os.Mkdir(filepath.Join(target.Path, ".stfolder"), 0o700))
		}

		testfiles.Must(t, saveCard(t.Context(), target, card, 0))
		if got := holdsCard(t, target); got != c.want {
			t.Errorf("%s: it holds the card: %t", c.name, got)
		}
	}
}

// A recent check spares a disk only while the card stays the same, and a server never gets the card.
func TestRefreshCard(t *testing.T) {
	target := newCardTarget(t, testfiles.OtherDisk(t))
	m := target.Machine
	for _, card := range []client.Card{
		{Address: "anna:8470", Code: "old"}, {Address: "anna:8470", Code: "new"}, {Address: "ben:8470", Code: "new"},
	} {
		testfiles.Must(t, saveCard(t.Context(), target, card, time.Hour))
		if !m.DisksSuffice(card) || len(m.OutdatedCards(card)) > 0 {
			t.Errorf("the disk lacks the card %+v", card)
		}
	}

	renewed := client.Card{Address: "ben:8470", Code: "renewed"}
	target.URL = "sftp://nas/backups"
	testfiles.Must(t, saveCard(t.Context(), target, renewed, 0))
	target.URL = ""
	if m.DisksSuffice(renewed) || len(m.OutdatedCards(renewed)) != 1 {
		t.Error("a server got the card, or the outdated one is not reported")
	}

	// After a theft, the server may be all that is left.
	testfiles.Must(t, saveCard(t.Context(), target, renewed, 0))
	m.targets = append(m.targets, &Target{Name: "nas", URL: "sftp://nas/backups", Machine: m})
	if m.DisksSuffice(renewed) {
		t.Error("the owner is told that they need no copy of the card, although one target lacks it")
	}
}
