//go:build linux

package hsm

import (
	"bytes"
	"testing"

	"filippo.io/nistec"
)

// FuzzECPoint checks that only points on the curve are accepted as public keys.
func FuzzECPoint(f *testing.F) {
	f.Add(generator)
	f.Add(append([]byte{4, 65}, generator...))
	f.Add(append([]byte{4, 64}, generator...))
	f.Fuzz(func(t *testing.T, raw []byte) {
		p, err := parseECPoint(raw)
		if err != nil {
			return
		}
		if !bytes.Contains(raw, p.Bytes()) {
			t.Errorf("%x is read as %x", raw, p.Bytes())
		}
		if _, err := nistec.NewP256Point().SetBytes(p.BytesCompressed()); err != nil {
			t.Errorf("%x is off the curve", raw)
		}
	})
}
