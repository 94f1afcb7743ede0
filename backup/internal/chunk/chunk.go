// Package chunk implements keyed content-defined chunking and computes chunk IDs. Both depend on secrets, so neither
// chunk lengths nor IDs can be used to fingerprint known files.
//
// A rolling gear hash over the last 64 bytes, using a secret table, finds candidate boundaries, and AES under a
// second secret selects the real ones among them. An attacker who recovers the table, as in published attacks,
// therefore learns only the candidates. A chunk's ID is its BLAKE3 hash, keyed with a third secret.
package chunk

import (
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"
	"encoding/hex"
	"fmt"

	"github.com/zeebo/blake3"
)

// ID is the keyed BLAKE3 hash of a chunk.
type ID [32]byte

// String returns 64 hex digits.
func (id ID) String() string { return hex.EncodeToString(id[:]) }

// Contexts of BLAKE3's key derivation. Use a different one for each key.
const (
	contextGear = "coffer 2026 backup chunk gear table v1"
	contextCut  = "coffer 2026 backup chunk border key v1"
	contextID   = "coffer 2026 backup chunk id key v1"
)

// Hasher computes IDs. It is not safe for concurrent use.
type Hasher struct{ h *blake3.Hasher }

// NewHasher returns a Hasher whose key is derived from secret.
func NewHasher(secret [32]byte) *Hasher {
	var key [32]byte
	blake3.DeriveKey(contextID, secret[:], key[:])
	h, err := blake3.NewKeyed(key[:])
	if err != nil {
		// This never happens, because the key has the right length.
		panic(err)
	}
	return &Hasher{h}
}

// Sum returns the ID of a chunk.
func (h *Hasher) Sum(data []byte) (id ID) {
	h.h.Reset()
	h.h.Write(data)
	h.h.Sum(id[:0])
	return id
}

// Params are the parameters of a chunker. All writers use the same ones.
type Params struct {
	Min       int // smallest length of a chunk, except the last one of a file; at least 64
	Normal    int // length from which boundaries are more likely
	Max       int // largest length of a chunk
	Candidate int // number of bits of the gear hash that are 0 at a candidate
	Short     int // number of bits of the AES output that are 0 at a boundary before Normal
	Long      int // the same after Normal
}

// DefaultParams give chunks of 512 KiB to 4 MiB, 1.2 MiB on average.
var DefaultParams = Params{Min: 512 << 10, Normal: 1 << 20, Max: 4 << 20, Candidate: 8, Short: 14, Long: 10}

// MaxLen is the upper limit for Max. It also limits the memory of a reader.
const MaxLen = 64 << 20

// Check returns an error if a parameter is out of range.
func (p Params) Check() error {
	lengthsFit := window <= p.Min && p.Min <= p.Normal && p.Normal <= p.Max && p.Max <= MaxLen
	candidateFits := 1 <= p.Candidate && p.Candidate <= 24
	bitsFit := 0 <= p.Long && p.Long <= p.Short && p.Short <= 32
	if !lengthsFit || !candidateFits || !bitsFit {
		return fmt.Errorf("chunk parameters %+v are out of range", p)
	}
	return nil
}

// window is the number of bytes that the gear hash depends on.
const window = 64

// Cutter finds chunk boundaries. It is not safe for concurrent use; see Clone.
type Cutter struct {
	params        Params
	candidateMask uint64
	table         *[256]uint64
	block         cipher.Block
	in, out       []byte // 16 bytes each; fields, so that a call allocates nothing
}

// NewCutter returns a Cutter whose table and key are derived from secret.
func NewCutter(p Params, secret [32]byte) (*Cutter, error) {
	if err := p.Check(); err != nil {
		return nil, err
	}

	var raw [256 * 8]byte
	blake3.DeriveKey(contextGear, secret[:], raw[:])
	c := &Cutter{params: p, table: new([256]uint64), in: make([]byte, 16), out: make([]byte, 16)}
	for i := range c.table {
		c.table[i] = binary.LittleEndian.Uint64(raw[i*8:])
	}

	// The mask has the upper p.Candidate bits set.
	c.candidateMask = (1<<p.Candidate - 1) << (64 - p.Candidate)

	var key [32]byte
	blake3.DeriveKey(contextCut, secret[:], key[:])
	block, err := aes.NewCipher(key[:])
	if err != nil {
		return nil, err
	}
	c.block = block
	return c, nil
}

// Clone returns a Cutter for another goroutine.
func (c *Cutter) Clone() *Cutter {
	d := *c
	d.in = make([]byte, 16)
	d.out = make([]byte, 16)
	return &d
}

// Params returns the parameters of c.
func (c *Cutter) Params() Params { return c.params }

// Cut returns the length of the first chunk of data. data must have at least Max bytes, or contain the
// rest of the file.
func (c *Cutter) Cut(data []byte) int {
	if len(data) <= c.params.Min {
		return len(data)
	}

	// No chunk ends before Min, so the hash needs only the window before this place.
	var h uint64
	for _, b := range data[c.params.Min-window : c.params.Min] {
		h = h<<1 + c.table[b]
	}

	// Boundaries are rare before Normal and frequent after it.
	normal := min(c.params.Normal, len(data))
	end := min(c.params.Max, len(data))
	i, h := c.boundary(data, h, c.params.Min, normal, c.params.Short)
	if i < normal {
		return i + 1
	}
	i, _ = c.boundary(data, h, normal, end, c.params.Long)
	return min(i+1, end)
}

// boundary finds the next chunk boundary in data[i:end]. It returns the index of the chunk's last byte, or end if there
// is no boundary, and the updated rolling hash h.
//
// A cheap test of the hash finds candidates. A candidate is accepted if its AES-encrypted hash ends in the given number
// of zero bits.
func (c *Cutter) boundary(data []byte, h uint64, i, end, bits int) (int, uint64) {
	mask := uint64(1)<<bits - 1
	for {
		i, h = scan(data, h, i, end, c.candidateMask, c.table)
		if i == end {
			return end, h
		}
		binary.LittleEndian.PutUint64(c.in, h)
		c.block.Encrypt(c.out, c.in)
		if binary.LittleEndian.Uint64(c.out)&mask == 0 {
			return i, h
		}
		i++
	}
}

// scan rolls the hash h over data[i:end] until h&mask is zero, and returns that index and the hash. The index is end
// if there is no match. It processes eight bytes at a time to halve the latency.
func scan(data []byte, h uint64, i, end int, mask uint64, t *[256]uint64) (int, uint64) {
	for ; i+8 <= end; i += 8 {
		// h0 to h7 are the hashes after each byte. h1, h3, h5 and h7 each take two steps at once, so they need not wait
		// for the hash before them.
		q := data[i : i+8 : i+8]
		h0 := h<<1 + t[q[0]]
		h1 := h<<2 + t[q[0]]<<1 + t[q[1]]
		h2 := h1<<1 + t[q[2]]
		h3 := h1<<2 + t[q[2]]<<1 + t[q[3]]
		h4 := h3<<1 + t[q[4]]
		h5 := h3<<2 + t[q[4]]<<1 + t[q[5]]
		h6 := h5<<1 + t[q[6]]
		h7 := h5<<2 + t[q[6]]<<1 + t[q[7]]

		if h0&mask == 0 || h1&mask == 0 || h2&mask == 0 || h3&mask == 0 ||
			h4&mask == 0 || h5&mask == 0 || h6&mask == 0 || h7&mask == 0 {
			for k, x := range [8]uint64{h0, h1, h2, h3, h4, h5, h6, h7} {
				if x&mask == 0 {
					return i + k, x
				}
			}
		}
		h = h7
	}

	for ; i < end; i++ {
		h = h<<1 + t[data[i]]
		if h&mask == 0 {
			return i, h
		}
	}
	return end, h
}
