package keyring

import (
	"errors"
	"io"
	"slices"
	"strings"
	"testing"

	"coffer/internal/testvault"
	"coffer/ppss"
	"coffer/vault/client"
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
	client.Cost = ppss.Argon{Time: 1, Memory: 64, Threads: 1}
	v := testvault.New(t, 1)
	set, err := v.Laptops[0].Register(t.Context(), goodPassword, false)
	if err != nil {
		t.Fatal(err)
	}
	var d Dialog
	must(t, d.UseCard(t.Context(), set.Card))
	v.Servers[0].Mute(protocol.PathGuess, 1000)
	asked := 0
	d.AskSecret = func(string) (string, error) {
		if asked++; asked == 2 {
			v.Servers[0].Fault.Store(nil)
		}
		return goodPassword, nil
	}
	got, err := d.Keys(t.Context())
	if err != nil || got[0].Bytes() != v.Laptops[0].Keys[0] || d.Got.Strangers || asked < 2 {
		t.Errorf("asked %d times: %+v, %v", asked, d.Got, err)
	}
}

// While a server is offline, another one could lie about the right password.
func TestWrongPasswordWhileServerIsOffline(t *testing.T) {
	client.Cost = ppss.Argon{Time: 1, Memory: 64, Threads: 1}
	v := testvault.New(t, 3)
	set, err := v.Laptops[0].Register(t.Context(), goodPassword, false)
	must(t, err)
	v.Servers[0].Stop()

	var d Dialog
	must(t, d.UseCard(t.Context(), set.Card))
	var prompt string
	d.AskSecret = func(text string) (string, error) {
		if strings.Contains(text, "Wrong password") {
			prompt = text
			return "", io.EOF
		}
		return "a typing mistake", nil
	}

	_, err = d.Keys(t.Context())
	const want = "✗ Wrong password. 9 tries left.\n" +
		"  Are you sure of it? Enter it here again when Anna's server is back. That costs no try.\nPassword: "
	if !errors.Is(err, io.EOF) || prompt != want {
		t.Errorf("got %q, %v", prompt, err)
	}
}
