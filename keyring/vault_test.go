package keyring

import (
	"errors"
	"slices"
	"testing"

	"coffer/internal/testvault"
	"coffer/vault/protocol"
)

// TestNote lets an old machine add a target. It keeps the better access keys of another machine.
func TestNote(t *testing.T) {
	c := testvault.New(t, 1).Laptops[0]
	bucket, disk := NoteTarget{Name: "bucket", URL: "https://s3.example.org/anna", AccessKey: "A", SecretKey: "S"}, NoteTarget{Name: "Backup", Disk: "1234"}
	worse := bucket
	worse.SecretKey = "from an old machine"
	never := func(NoteTarget) bool { return false }
	err := errors.Join(UpdateNote(t.Context(), c, nil, []NoteTarget{bucket}, never), UpdateNote(t.Context(), c, nil, []NoteTarget{worse, disk}, never))
	err = errors.Join(err, c.UpdateNote(t.Context(), func(note []byte) ([]byte, error) {
		all, err := ParseNote(note)
		if !slices.Equal(all.Targets, []NoteTarget{bucket, disk}) {
			t.Errorf("the note has %+v", all)
		}
		return note, err
	}))
	if err != nil {
		t.Error(err)
	}
}

// TestAskPasswordDuringOutage loses the answers to a try. The user types the password again, and it counts once.
func TestAskPasswordDuringOutage(t *testing.T) {
	v, card := vaultWithPassword(t, 1)
	k := typing(goodPassword, goodPassword)
	refused := false
	k.ShowError = func(error) {
		refused = true
		v.Servers[0].Fault.Store(nil)
	}

	d := Dialog{Face: k}
	must(t, d.UseCard(t.Context(), card))
	v.Servers[0].Mute(protocol.PathGuess, 1000)
	got, err := d.AskPassword(t.Context())
	if err != nil || got[0].Bytes() != v.Laptops[0].Keys[0] || d.Got.Strangers || !refused {
		t.Errorf("got %+v, %v after\n%s", d.Got, err, &k.screen)
	}
}
