package machine

import (
	"os"
	"path/filepath"
	"testing"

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

// Anyone with the card can use up the ten guesses. But without a paper key, a stored card may be the owner's only one.
func TestWhichTargetsHoldTheCard(t *testing.T) {
	card := client.Card{Address: "anna:8470", Code: "code"}
	for _, c := range []struct {
		name                                   string
		hadCard, synced, separate, paper, want bool
	}{
		{name: "a local folder", paper: true, want: true},
		{name: "the owner keeps it separately", separate: true},
		{name: "a synced folder", synced: true},
		{name: "a folder that is synced now", hadCard: true, synced: true, paper: true},
		{name: "the same without a paper key", hadCard: true, synced: true, want: true},
	} {
		target := newTestTarget(t)
		target.Path = t.TempDir()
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
		_, err := target.backend.Head(t.Context(), keyring.Folder(target.BackupKeys().NewestRepository())+"card.txt")
		if got := err == nil; got != c.want {
			t.Errorf("%s: it holds the card: %t", c.name, got)
		}
	}
}
