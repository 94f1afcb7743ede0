package system

import (
	"errors"
	"strings"
	"testing"

	"coffer/internal/strength"
	"coffer/vault/client"
)

// Common passwords are refused, whatever their length.
func TestCheckPassword(t *testing.T) {
	for _, p := range []string{
		"", "short", "Tr0ub4dor", "password123", "Password123!", "passwordpassword", "qwertyuiop", "1234567890", "0987654321",
		"iloveyou12", "letmeinletmein", "abcdefghij", "aaaaaaaaaaaaaaaaaaaa", "qwerty1234", "monkeymonkey", "19700101", "superman123",
		"basketball", "administrator", "anna@example.org", "annalaptop", "ｐａｓｓｗｏｒｄ１２３", "ｑｗｅｒｔｙｕｉｏｐ", strings.Repeat("ab", 200),
	} {
		if err := strength.Check(p, client.NormalizePassword, "anna", "laptop", "anna@example.org"); !errors.Is(err, strength.ErrWeak) || strings.Contains(err.Error(), "qwerty") {
			t.Errorf("%.30q: got %v", p, err)
		}
	}
	for _, p := range []string{"correct-horse-and-a-stapler", "violet-umbrella-forty-two", "x7#Kq9!mZ2pL", "Straße über dem Fluß 7", "日本語のとても長いパスワード"} {
		if err := strength.Check(p, client.NormalizePassword, "anna"); err != nil {
			t.Errorf("%q: %v", p, err)
		}
	}
}

// zxcvbn would take minutes for a very long password, so only the first 100 characters are scored.
func TestCheckLongPassword(t *testing.T) {
	if err := strength.Check(strings.Repeat("correct horse battery ", 45)+"staple", client.NormalizePassword); err != nil {
		t.Error(err)
	}

	strongEnding := strings.Repeat("a", 100) + "x7#Kq9!mZ2pL"
	if err := strength.Check(strongEnding, client.NormalizePassword); !errors.Is(err, strength.ErrWeak) {
		t.Errorf("characters after the first 100 were scored: got %v", err)
	}
}
