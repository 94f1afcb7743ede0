package restic

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

// Invalid keys, and keys that ask for too much memory, are refused before scrypt runs.
func TestOpenKeyBounds(t *testing.T) {
	for _, bad := range []string{
		``, `{}`, `{"kdf":"md5","N":32768,"r":8,"p":1}`, `{"kdf":"scrypt","N":1,"r":8,"p":1}`, `{"kdf":"scrypt","N":1073741824,"r":8,"p":1}`,
		`{"kdf":"scrypt","N":2,"r":4611686018427387904,"p":1}`, `{"kdf":"scrypt","N":32768,"r":8,"p":65}`, `{"kdf":"scrypt","N":3,"r":8,"p":1}`,
	} {
		if _, err := openKey([]byte(bad), "x"); !errors.Is(err, ErrCorrupt) {
			t.Errorf("%s: %v", bad, err)
		}
	}
	if _, err := openKey([]byte(`{"kdf":"scrypt","N":2,"r":1,"p":1,"salt":"AAAA","data":"AAAA"}`), "x"); !errors.Is(err, ErrPassword) {
		t.Errorf("data that does not open: %v", err)
	}
	if got := fmt.Sprintf("%v %+v %s", &key{}, struct{ K *key }{&key{}}, &key{}); got != "restic.key(hidden) {K:restic.key(hidden)} restic.key(hidden)" {
		t.Errorf("a key prints %s", got)
	}
}

// The values are results of makedev in glibc.
func TestDeviceNumbers(t *testing.T) {
	for rdev, want := range map[uint64][2]uint32{0x801: {8, 1}, 0x120006783459a: {0x12345, 0x6789a}} {
		node := Node{Rdev: rdev}
		if major, minor := node.DeviceNumbers(); major != want[0] || minor != want[1] {
			t.Errorf("%#x: got %#x and %#x, want %#x", rdev, major, minor, want)
		}
	}
}

func TestDamagedID(t *testing.T) {
	for _, text := range []string{"", strings.Repeat("a", 66), strings.Repeat("x", 64)} {
		if err := new(ID).UnmarshalText([]byte(text)); !errors.Is(err, ErrCorrupt) {
			t.Errorf("%q: %v", text, err)
		}
	}
}
