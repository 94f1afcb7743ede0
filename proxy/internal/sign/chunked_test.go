package sign

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"coffer/proxy/internal/s3"
)

// FuzzChunked: the reader returns exactly the framed bytes and io.EOF, or a known error.
func FuzzChunked(f *testing.F) {
	f.Add([]byte("3\r\nabc\r\n0\r\nx-amz-checksum-crc32:AAAAAA==\r\n\r\n"), true)
	f.Add([]byte("3\r\nabc\r\n0\r\n\r\n"), false)
	f.Fuzz(func(t *testing.T, raw []byte, trailing bool) {
		p := Payload{Kind: SignedChunks} // without a signer, because signatures are not tested here
		if trailing {
			p.Kind = UnsignedTrailer
		}
		c := NewChunkReader(bytes.NewReader(raw), p)
		got, err := io.ReadAll(c)
		var failed *s3.Error
		if err != nil && !errors.As(err, &failed) {
			t.Errorf("%q: %v", raw, err)
		}
		if len(got) > len(raw) {
			t.Errorf("%d bytes out of %d", len(got), len(raw))
		}
		if err != nil {
			return
		}
		again, err := io.ReadAll(NewChunkReader(bytes.NewReader(frame(got)), Payload{Kind: SignedChunks}))
		if err != nil || !bytes.Equal(again, got) {
			t.Errorf("framed again: %d bytes, %v; want %d", len(again), err, len(got))
		}
	})
}

func frame(data []byte) []byte {
	if len(data) == 0 {
		return []byte("0\r\n\r\n")
	}
	return fmt.Appendf(nil, "%x\r\n%s\r\n0\r\n\r\n", len(data), data)
}

// Package proxy tests the signatures of real clients. This test checks that each of them is required.
func TestEveryChunkIsAuthenticated(t *testing.T) {
	first := chunkSigner{key: []byte("key"), date: "date", scope: "scope", previous: "seed"}
	previous := first.previous
	signed := func(data string) string {
		lines := []string{"AWS4-HMAC-SHA256-PAYLOAD", first.date, first.scope, previous, sha256Hex(""), sha256Hex(data)}
		previous = hex.EncodeToString(hmacSHA256(first.key, strings.Join(lines, "\n")))
		return fmt.Sprintf("%x;chunk-signature=%s\r\n%s\r\n", len(data), previous, data)
	}
	one, two, end := signed("one"), signed("two"), signed("")

	for body, want := range map[string]error{
		one + two + end: nil,
		one + end:       s3.ErrSignatureMismatch,
		two + one + end: s3.ErrSignatureMismatch,
		one + strings.Replace(two, "two", "six", 1) + end: s3.ErrSignatureMismatch,
		one + two:                       errIncompleteBody,
		one + "0\r\n\r\n":               s3.ErrSignatureMismatch,
		one + two + end + "x":           errIncompleteBody,
		one + two + end + "a:b\r\n\r\n": s3.ErrMalformedTrailer,
		strings.Replace(one, "one", "one!", 1) + two + end: errIncompleteBody,
	} {
		_, err := io.ReadAll(NewChunkReader(strings.NewReader(body), Payload{Kind: SignedChunks, signer: new(first)}))
		if !errors.Is(err, want) {
			t.Errorf("%q: got %v, want %v", body, err, want)
		}
	}
}
