package objects

import (
	"bytes"
	"sync"

	"coffer/seal"
)

// sealedBuffers holds the buffers of [Store.putSmall] by the number of full chunks in their object, so that a small object
// never ties up a large buffer.
var sealedBuffers [maxSmallObject/seal.ChunkSize + 1]sync.Pool

// borrowBuffer returns an empty buffer for sealing at most maxSmallObject bytes, and the function that takes it back.
func borrowBuffer(size int64) (buffer *bytes.Buffer, giveBack func()) {
	const usualFooter = 1024
	need := int(seal.SealedSize(size)) + usualFooter
	pool := &sealedBuffers[size/seal.ChunkSize]
	buffer, ok := pool.Get().(*bytes.Buffer)
	if !ok || buffer.Cap() < need {
		buffer = bytes.NewBuffer(make([]byte, 0, need))
	}
	buffer.Reset()
	return buffer, func() { pool.Put(buffer) }
}
