package store

import (
	"bytes"
	"testing"

	"coffer/backup/internal/pack"
)

func TestPackBufferGrowsOnce(t *testing.T) {
	const limit, segment = 16 << 20, 1 << 20
	p := newPack(new(bytes.Buffer), limit)

	var want []byte
	for i := range limit / segment {
		body := bytes.Repeat([]byte{byte(i)}, segment)
		p.add(pack.Segment{}, body)
		want = append(want, body...)

		capacity := firstBuffer
		if p.out.Len() > firstBuffer {
			capacity = p.fullBuffer()
		}
		if p.out.Cap() != capacity {
			t.Fatalf("%d bytes have a buffer of %d, want %d", p.size, p.out.Cap(), capacity)
		}
	}
	if !bytes.Equal(p.out.Bytes()[sealHeadroom:], want) {
		t.Error("the segments have changed")
	}
}
