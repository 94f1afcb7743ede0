package getkey

import (
	"context"
	"errors"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/internal/ask"
	"coffer/internal/errhint"
	"coffer/keyring"
	"coffer/seal"
	"coffer/test/need"
	"coffer/test/testvault"
	"coffer/vault/client"
	"coffer/vault/protocol"
)

func init() { testvault.UseCheapHashes() }

const goodPassword = "correct-horse-and-a-stapler"

// testTerminal is a terminal at which a person types some lines, and then ends the input.
type testTerminal struct {
	ask.Terminal
	screen strings.Builder
	onWork func(what string) // may be nil
}

func (tt *testTerminal) Progress(w ask.Work) {
	if tt.onWork != nil {
		tt.onWork(w.What)
	}
}

func newTestTerminal(lines ...string) *testTerminal {
	k := new(testTerminal)
	k.Out = &k.screen
	k.ShowError = func(err error) {
		k.Tell(ask.Message{Text: strings.TrimSpace("✗ " + err.Error() + ". " + errhint.Of(err).String())})
	}
	k.ReadLine = func(_ context.Context, prompt string) (string, error) {
		k.Tell(ask.Message{Text: prompt})
		if len(lines) == 0 {
			return "", io.EOF
		}
		line := lines[0]
		lines = lines[1:]
		return line, nil
	}
	k.ReadHidden = k.ReadLine
	return k
}

// wantOutput fails unless the texts are on the screen in this order.
func (tt *testTerminal) wantOutput(t *testing.T, texts ...string) {
	t.Helper()
	rest := tt.screen.String()
	for _, text := range texts {
		var found bool
		if _, rest, found = strings.Cut(rest, text); !found {
			t.Fatalf("%q is missing or too early in\n%s", text, &tt.screen)
		}
	}
}

// askInSteps calls Keys with a way back.
func askInSteps(ctx context.Context, d *Dialog) (keys []seal.Key, err error) {
	err = ask.Steps(ctx, ask.Step{Run: func(ctx context.Context) (err error) {
		keys, err = d.Keys(ctx)
		return err
	}})
	return keys, err
}

// vaultWithPassword returns a vault of n servers that protects a key with goodPassword, and the card.
func vaultWithPassword(t *testing.T, n int) (*testvault.Vault, client.Card) {
	v := testvault.New(t, n)
	set, err := v.Laptops[0].Register(t.Context(), goodPassword, false)
	must(t, err)
	return v, set.Card
}

// wantTriesLeft fails unless the vault allows this number of tries with the card.
func wantTriesLeft(t *testing.T, card client.Card, want int) {
	t.Helper()
	r, err := client.Find(t.Context(), card)
	must(t, err)
	if r.TriesLeft() != want {
		t.Errorf("%d tries are left, want %d", r.TriesLeft(), want)
	}
}

// A person pastes an old key at the first question, mistypes a line of the right one, and then succeeds.
func TestAskKeyAgain(t *testing.T) {
	key := seal.NewKey()
	old, right := keyring.Paper(seal.NewKey()), keyring.Paper(key)
	k := newTestTerminal(slices.Concat(old[:], right[:1], right[2:3], right[1:])...)
	opens := func(typed seal.Key) error {
		if !typed.Equal(key) {
			return errors.New("another key")
		}
		return nil
	}

	got, err := askInSteps(t.Context(), &Dialog{Frontend: k, Verify: opens})
	if err != nil || !got[0].Equal(key) {
		t.Errorf("the key is wrong: %v", err)
	}
	k.wantOutput(t, "> ", "Line 2: ", "Line 4: ", "✗ another key", "Line 1: ", "✗ line 2 has a typing mistake", "Line 2: ")
}

// A person types the first number of a sheet, and makes each kind of mistake.
func TestAskSheets(t *testing.T) {
	key, _ := seal.KeyFromBytes(make([]byte, 32))

	// The checksum of a sheet has only 14 bits, so a random kit would sometimes accept the replaced sheet.
	kit := keyring.NewKitWithID(key, []byte("new"))
	one, three := numbersOf(kit.Sheet(key, 1)), numbersOf(kit.Sheet(key, 3))
	replaced := numbersOf(keyring.NewKitWithID(key, []byte("old")).Sheet(key, 2))
	k := newTestTerminal(slices.Concat(one[:5], one[6:7], one[5:], one[:1], replaced, three)...)

	kits := keyring.Kits{{Kit: kit, Since: time.Date(2026, 12, 21, 23, 0, 0, 0, time.UTC)}}
	d := &Dialog{Frontend: k, Kits: kits}
	got, err := askInSteps(t.Context(), d)
	if err != nil || !got[0].Equal(key) || !d.UsedHeirs {
		t.Errorf("the key is wrong: %v", err)
	}
	k.wantOutput(t, "number 6 has a typing mistake", "Number 6: ", "same sheet twice", "If the sheet is dated 21 December 2026,")
}

// On a shared disk, two sheets may open the key of other backups than those that the person wants.
func TestKeyFromSheetsIsVerified(t *testing.T) {
	key := seal.NewKey()
	kit := keyring.NewKit(key)
	k := newTestTerminal(slices.Concat(numbersOf(kit.Sheet(key, 1)), numbersOf(kit.Sheet(key, 2)))...)
	refuse := func(seal.Key) error { return errors.New("another key") }

	d := &Dialog{Frontend: k, Kits: keyring.Kits{{Kit: kit}}, Verify: refuse}
	if _, err := askInSteps(t.Context(), d); !errors.Is(err, io.EOF) {
		t.Errorf("got %v", err)
	}
	k.wantOutput(t, "✗ another key")
}

// The same wrong password counts once, although the person goes back and types the card again. Nothing else counts.
func TestOnlyNewPasswordsCount(t *testing.T) {
	_, card := vaultWithPassword(t, 1)
	address, code, _ := strings.Cut(card.String(), " ")
	paper := keyring.Paper(seal.NewKey())

	// An empty hidden line goes back, like "b" elsewhere.
	k := newTestTerminal(
		"3", "a mistake", "   ", "\a", keyring.HeirSheet{1 << 14}.Number(1), "",
		card.String(), "a mistake", "",
		"4", code, address+", 127.0.0.1:1", "a mistake", paper[0], "b",
		"3", paper[2], "b")
	_, err := askInSteps(t.Context(), &Dialog{Frontend: k, Card: &card})
	if !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}

	k.wantOutput(t, "(10 tries left)", "9 tries left", "password is empty", "not allowed", "no backups here accept sheets",
		"wrong password. 9 tries left", "wrong password. 9 tries left", "Line 2: ", "line 1 has a typing mistake")
	wantTriesLeft(t, card, 9)
}

// A mistake before a restart must not be reported as an attacker's guess.
func TestOwnTriesSurviveRestart(t *testing.T) {
	_, card := vaultWithPassword(t, 1)
	file := filepath.Join(t.TempDir(), "tries")
	before := &Dialog{Frontend: newTestTerminal("a mistake"), TriesFile: file}
	must(t, before.UseCard(t.Context(), card))
	if _, err := before.AskPassword(t.Context()); !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}
	wantTriesLeft(t, card, 9)

	after := &Dialog{Frontend: newTestTerminal(), TriesFile: file}
	must(t, after.UseCard(t.Context(), card))
	result, err := after.Recovery.Try(t.Context(), goodPassword)
	must(t, err)
	if result.ForeignGuesses {
		t.Error("the mistake counts as someone else's guess")
	}
}

// If the person cancels during a try, the right password must still clear the count.
func TestCancelAwaitsTry(t *testing.T) {
	_, card := vaultWithPassword(t, 1)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	k := newTestTerminal(card.String(), "a mistake", goodPassword)
	d := &Dialog{Frontend: k}
	k.onWork = func(string) {
		if d.Recovery != nil && d.Recovery.TriesLeft() == 9 {
			cancel()
		}
	}

	_, err := askInSteps(ctx, d)
	if err != nil || ctx.Err() == nil {
		t.Errorf("the dialog ends with %v, and the context with %v", err, ctx.Err())
	}
	wantTriesLeft(t, card, 10)
}

// While a server is offline, another one could lie about the right password.
func TestWrongPasswordWhileServerIsOffline(t *testing.T) {
	need.Slow(t)
	v, card := vaultWithPassword(t, 3)
	v.Servers[0].Stop()

	k := newTestTerminal(card.String(), "a typing mistake")
	if _, err := askInSteps(t.Context(), &Dialog{Frontend: k}); !errors.Is(err, io.EOF) {
		t.Error(err)
	}
	k.wantOutput(t, "✗ wrong password. 9 tries left. "+
		"If you are sure of it, enter it here again when Anna's server is back. That will not cost a try.", "Password")
}

// TestAskPasswordDuringOutage loses the answers to a try. The user types the password again, and it counts once.
func TestAskPasswordDuringOutage(t *testing.T) {
	v, card := vaultWithPassword(t, 1)
	k := newTestTerminal(goodPassword, goodPassword)
	refused := false
	k.ShowError = func(err error) {
		refused = strings.Contains(errhint.Of(err).String(), "Leave this program open")
		v.Servers[0].Fault.Store(nil)
	}

	d := Dialog{Frontend: k}
	must(t, d.UseCard(t.Context(), card))
	v.Servers[0].DropResponses(protocol.PathGuess, 1000)
	got, err := d.AskPassword(t.Context())
	if err != nil || got[0].Bytes() != v.Laptops[0].Keys[0] || d.Recovered.ForeignGuesses || !refused {
		t.Errorf("got %+v, %v after\n%s", d.Recovered, err, &k.screen)
	}
}

// A stray space costs no try, and an old password that has one keeps working.
func TestPasswordWithOuterSpace(t *testing.T) {
	v, card := vaultWithPassword(t, 1)
	open := func(password string, typed ...string) *testTerminal {
		k := newTestTerminal(typed...)
		d := Dialog{Frontend: k, Password: password}
		must(t, d.UseCard(t.Context(), card))
		_, err := d.AskPassword(t.Context())
		must(t, err)
		return k
	}
	open("", goodPassword+" ", goodPassword).wantOutput(t, "begins or ends with a space", "10 tries left")

	const old = goodPassword + " "
	_, err := v.Laptops[0].Register(t.Context(), old, client.RequireSpare)
	must(t, err)
	open("", old, old).wantOutput(t, "begins or ends with a space", "10 tries left")
	open(old).wantOutput(t, "begins or ends with a space")
}

func numbersOf(s keyring.HeirSheet) (all []string) {
	for n := range keyring.SheetNumbers {
		all = append(all, s.Number(n+1))
	}
	return all
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// On a shared disk, a password must cost only the tries of the person who was chosen.
func TestSharedDiskUsesChosenCard(t *testing.T) {
	_, annas := vaultWithPassword(t, 1)
	_, bens := vaultWithPassword(t, 1)
	d := &Dialog{Frontend: newTestTerminal("3", "a mistake"), SharedCards: []OwnedCard{{Card: annas}, {Card: bens}}}
	if _, err := askInSteps(t.Context(), d); !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}
	wantTriesLeft(t, annas, 9)
	wantTriesLeft(t, bens, 10)
}

// A person who expects the password prompt may type the password as the address. It must not be looked up or shown.
func TestPasswordIsNoAddress(t *testing.T) {
	k := newTestTerminal("3", goodPassword)
	card := client.Card{Address: "127.0.0.1:1", Code: protocol.NewCode()}
	if _, err := askInSteps(t.Context(), &Dialog{Frontend: k, Card: &card}); !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}
	k.wantOutput(t, "✗ an address looks like")
	if strings.Contains(k.screen.String(), goodPassword) {
		t.Error("the password is on the screen")
	}
}
