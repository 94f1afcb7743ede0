package strength

import (
	"errors"
	"strings"
	"testing"

	"coffer/internal/secret"
)

func unchanged(password string) (string, error) { return password, nil }

func TestCheckOffline(t *testing.T) {
	for _, password := range []string{
		"Mia loves Rome", "Mia loves Rome 2019!", "MiaLovesRome2019!", "Mia liebt Rom, Pizza und lange Abende am Meer!",
		"The quick brown fox jumps over the lazy dog", "correct-horse-and-a-stapler", "walrus pelican lantern otter",
		"walrus walrus Walrus walrus WALRUS walrus", "x7#Kq9!mZ2pL", "x7#Kq9!m x7#Kq9!m x7#Kq9!m", "日本語のとても長いパスワードはこれですがどうでしょうか",
	} {
		if err := CheckOffline(password); !errors.Is(err, ErrWeakOffline) || !errors.Is(err, ErrWeak) {
			t.Errorf("%q: got %v", password, err)
		}
	}

	for _, password := range []string{
		"walrus pelican lantern otter zebra", "Walrus-Pelican-Lantern-Otter-Zebra-Tulip", "x7#Kq9!mZ2pLw4$Rt8@vB5nc",
		"9f86d081884c7d659a2feaa0c55ad015a3bf4f1b",
	} {
		if err := CheckOffline(password); err != nil {
			t.Errorf("%q: %v", password, err)
		}
	}
}

func TestGeneratedPasswordsPass(t *testing.T) {
	if n := len(wordList()); n != 7776 {
		t.Fatalf("the list has %d words", n)
	}
	for range 5 {
		password := Generate()
		if err := errors.Join(Check(password, unchanged), CheckOffline(password)); err != nil || len(strings.Fields(password)) != 6 {
			t.Errorf("%q: %v", password, err)
		}
	}
}

func TestOuterSpace(t *testing.T) {
	const good = "walrus pelican lantern otter"
	for _, password := range []string{good + " ", " " + good, good + "\t", good + "\u00a0", "\u3000" + good} {
		if err := Check(password, unchanged); !errors.Is(err, secret.ErrOuterSpace) {
			t.Errorf("%q: got %v", password, err)
		}
	}
}
