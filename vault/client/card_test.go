package client_test

import (
	"errors"
	"strings"
	"testing"

	"coffer/internal/secret"
	"coffer/test/testtext"
	"coffer/vault/client"
	"coffer/vault/protocol"
)

const exampleCode = "ZSJY-F8HY-TBK3-A554"

// Invitations and pairing codes have the same form.
func TestCardAsSavedOrMailed(t *testing.T) {
	for _, address := range []string{"anna.example.org", "vault-1:8470,192.168.1.20:8471,[fd00::1]:8470"} {
		want := address + "   " + exampleCode
		files := testtext.Mailed(t, want)
		files["as printed"] = "✓ Your card:   " + want + "\n  You need it together with your password.\n"
		files["wrapped"] = "Hi Ben,\n" + strings.ReplaceAll(address, ",", ",\n") + "\n" + exampleCode + "\nAnna\n"
		files["with a link"] = address + "<http://" + address + ">   " + exampleCode
		files["quoted below itself"] = want + "\n\n> " + want
		files["typed"] = address + " " + strings.ToLower(strings.ReplaceAll(exampleCode, "-", " "))

		for name, file := range files {
			text, err := secret.ReadText(strings.NewReader(file))
			if err != nil {
				t.Fatal(err)
			}
			if got, err := client.ParseCard(text); err != nil || got.String() != want {
				t.Errorf("%s: got %q and %v, want %q", name, got, err, want)
			}
		}
	}
}

func TestUnclearCards(t *testing.T) {
	if got, err := client.ParseCard("My card\nnas,pi " + exampleCode); err != nil || got.Address != "nas,pi" {
		t.Errorf("names without a domain: got %q and %v", got.Address, err)
	}
	if _, err := client.ParseCard("Here: anna.example.org ZSJY-F8HY-TBK3-A555."); !errors.Is(err, protocol.ErrCode) {
		t.Errorf("a typo: %v", err)
	}

	for name, text := range map[string]string{
		"no address": "This is my card\n" + exampleCode,
		"two cards":  "anna.example.org " + protocol.NewCode().String() + "\n> anna.example.org " + exampleCode,
	} {
		if got, err := client.ParseCard(text); err == nil || strings.Contains(err.Error(), exampleCode[:4]) {
			t.Errorf("%s: got %q and %v", name, got, err)
		}
	}
}
