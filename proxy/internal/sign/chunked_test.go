package sign

import (
	"bytes"
	"errors"
	"fmt"
	"io"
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
