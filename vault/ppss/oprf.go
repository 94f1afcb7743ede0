package ppss

import (
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"io"

	"github.com/cloudflare/circl/group"
	"github.com/cloudflare/circl/oprf"
)

// maxInput is the maximum length of an OPRF input (RFC 9497).
const maxInput = 1<<16 - 1

// Blinded is a blinded OPRF input. Servers see only [Blinded.Element], which reveals nothing about the input. It is
// safe for concurrent use and is redacted when printed.
type Blinded struct {
	data    *oprf.FinalizeData
	element [33]byte
}

// Format hides the input and the blind in logs.
func (*Blinded) Format(f fmt.State, _ rune) { io.WriteString(f, "ppss.Blinded(hidden)") }

// Input builds the OPRF input from the password hash pwh. The other arguments are included so that the same password
// gives unrelated outputs in different contexts.
func Input(vault, account, epoch []byte, pwh [32]byte) []byte {
	return frame(labelInput, vault, account, epoch, pwh[:])
}

// frame joins a label and fields, each preceded by its length in 4 bytes,
// big-endian.
func frame(label string, fields ...[]byte) []byte {
	b := binary.BigEndian.AppendUint32(nil, uint32(len(label)))
	b = append(b, label...)
	for _, f := range fields {
		b = binary.BigEndian.AppendUint32(b, uint32(len(f)))
		b = append(b, f...)
	}
	return b
}

// Blind blinds input with a random scalar. The input has at most 65,535 bytes.
func Blind(input []byte) (*Blinded, error) {
	return blind(input, group.P256.RandomNonZeroScalar(rand.Reader))
}

// blind is [Blind] with the scalar r. It keeps the input and r, which [Blinded.Finalize] needs.
func blind(input []byte, r group.Scalar) (*Blinded, error) {
	if len(input) > maxInput {
		return nil, fmt.Errorf("ppss: blinding: input of %d bytes, at most %d", len(input), maxInput)
	}

	// circl keeps the slice, so copy it.
	in := append([]byte(nil), input...)
	data, req, err := oprf.NewClient(oprf.SuiteP256).DeterministicBlind([][]byte{in}, []oprf.Blind{r})
	if err != nil {
		return nil, fmt.Errorf("ppss: blinding: %w", err)
	}

	b := &Blinded{data: data}
	e, err := req.Elements[0].MarshalBinaryCompress()
	if err != nil {
		return nil, fmt.Errorf("ppss: blinding: %w", err)
	}
	copy(b.element[:], e)
	return b, nil
}

// Element returns the blinded element, a compressed point. It is public.
func (b *Blinded) Element() [33]byte { return b.element }

// Finalize removes the blind from a server's evaluation, and returns the output of the OPRF, rho. The
// error is [ErrPoint] if evaluated is not a point. Finalize cannot tell whether the server used the
// right key.
func (b *Blinded) Finalize(evaluated [33]byte) (rho [32]byte, err error) {
	p := group.P256.NewElement()
	if err := p.UnmarshalBinary(evaluated[:]); err != nil {
		return rho, fmt.Errorf("%w: %w", ErrPoint, err)
	}

	out, err := oprf.NewClient(oprf.SuiteP256).Finalize(b.data, &oprf.Evaluation{Elements: []oprf.Evaluated{p}})
	if err != nil {
		return rho, fmt.Errorf("ppss: finalizing: %w", err)
	}
	copy(rho[:], out[0])
	return rho, nil
}
