package store

import (
	"bytes"
	"testing"

	"coffer/backup/internal/pack"
)

func TestPackBufferFollowsItsContent(t *testing.T) {
	const limit, segment = 16 << 20, 1 << 20
	p := newPack(new(bytes.Buffer), limit)

	var want []byte
	for i := range limit / segment {
		body := bytes.Repeat([]byte{byte(i)}, segment)
		p.add(pack.Segment{}, body)
		want = append(want, body...)

		if most := min(bufferGrowth*p.out.Len(), p.fullBuffer()); p.out.Cap() > most {
			t.Fatalf("%d bytes have a buffer of %d, want at most %d", p.size, p.out.Cap(), most)
		}
	}
	if !bytes.Equal(p.out.Bytes()[sealHeadroom:], want) {
		t.Error("the segments have changed")
	}
}
