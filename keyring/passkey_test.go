package keyring

import (
	"errors"
	"testing"

	"coffer/seal"
	"coffer/upstream"
)

func TestPasskeyNeedsItsSecret(t *testing.T) {
	b, key, phone, stick := newTarget(t), testKey(t), seal.NewKey(), seal.NewKey()
	p := testProfile(t, key)
	passkeys := []Passkey{NewPasskey("phone", phone, key, p.Repository), NewPasskey("stick", stick, key, p.Repository)}
	p = p.With(Method{Kind: MethodPasskeys, Passkeys: &passkeys}).signed(key.Keys(p.Repository))
	must(t, put(t.Context(), Repository(b, p.Repository), ProfileName, encode(p), upstream.PutOptions{}))

	for i, secret := range []seal.Key{phone, stick} {
		if got, err := OpenPasskey(t.Context(), b, secret); err != nil || !got.Equal(key) {
			t.Errorf("the %s does not yield the key: %v", passkeys[i].ID, err)
		}
	}
	if _, err := OpenPasskey(t.Context(), b, seal.NewKey()); !errors.Is(err, seal.ErrKey) {
		t.Errorf("with another secret: got %v, want %v", err, seal.ErrKey)
	}
}
