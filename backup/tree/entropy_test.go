package tree

import (
	"bytes"
	"compress/gzip"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
)

func TestRandomBytesLookEncrypted(t *testing.T) {
	const tries = 20_000
	random := rand.NewChaCha8([32]byte{})
	for _, size := range []int{32, 64, 256, 1000} {
		missed := 0
		head := make([]byte, size)
		for range tries {
			_, _ = random.Read(head)
			if !LooksEncrypted(head) {
				missed++
			}
		}
		if missed > tries/100 {
			t.Errorf("%d bytes: %d of %d do not look encrypted", size, missed, tries)
		}
	}
}

func TestKnownSignatureDoesNotLookEncrypted(t *testing.T) {
	head := make([]byte, EntropySample)
	_, _ = rand.NewChaCha8([32]byte{}).Read(head)
	if !LooksEncrypted(head) {
		t.Fatal("the random bytes do not look encrypted")
	}

	copy(head, "\xff\xd8\xff")
	if LooksEncrypted(head) {
		t.Error("a JPEG file looks encrypted")
	}
}

func TestOrdinaryFilesDoNotLookEncrypted(t *testing.T) {
	source, err := os.ReadFile("tree.go")
	if err != nil {
		t.Fatal(err)
	}
	program, err := os.ReadFile(os.Args[0])
	if err != nil {
		t.Fatal(err)
	}
	var compressed bytes.Buffer
	z := gzip.NewWriter(&compressed)
	_, _ = z.Write(source)
	if err := z.Close(); err != nil {
		t.Fatal(err)
	}

	for name, content := range map[string][]byte{
		"text":    source,
		"program": program,
		"gzip":    compressed.Bytes(),
		"Latin-1": []byte(strings.Repeat("Gr\xfc\xdfe aus K\xf6ln. ", 20)),
		"short":   []byte("\x8f\x12\xe3\x04\xa5"),
		"zeros":   make([]byte, 256),
	} {
		if LooksEncrypted(content) {
			t.Errorf("%s looks encrypted", name)
		}
	}
}
