//go:build linux

package keystore

import (
	"context"
	"testing"
)

// keepingToken reports that it has destroyed a key, but the key continues to work.
type keepingToken struct{ Token }

func (keepingToken) NewKey(context.Context, []byte) ([]byte, [33]byte, error) {
	return []byte("blob"), [33]byte{}, nil
}

func (keepingToken) Destroy(context.Context, []byte, []byte) error { return nil }

func (keepingToken) Evaluate(_ context.Context, _, _ []byte, blinded [33]byte) ([33]byte, error) {
	return blinded, nil
}

// Setup must refuse such a token, because its keys would survive the tenth wrong guess.
func TestDestroyedKeyMustStopWorking(t *testing.T) {
	if err := checkDestroy(keepingToken{}); err == nil {
		t.Error("a token whose destroyed keys still work was accepted")
	}
}
