// Package seal implements streaming authenticated encryption of objects for storage on an untrusted backend. To seal
// an object is to encrypt and authenticate it, and to open it is to verify and decrypt it.
//
//	object       = part+ [footer]
//	part         = part header, chunk+
//
//	offset  size  field of a part header (192 bytes; all parts of an object have the same first 152)
//	0       8     magic "\x89coffer\n"
//	8       4     version 1, suite, log2 of the chunk size (16), flags
//	12      4     length of this header, 192
//	16      16    object id, random
//	32      8     id of the backup key
//	40      32    salt, random
//	72      48    data key, sealed under the backup key
//	120     32    commitment to the data key
//	152     32    salt of this part, random for each attempt
//	184     2     number of this part; 0 when the object has only one
//	186     6     zero
//
// Each part has its own key and is split into chunks of 64 KiB (the last may be shorter), which are encrypted with
// AES-256-GCM or ChaCha20-Poly1305. The nonce holds the chunk number and a last-chunk flag, so a reader can fetch
// just the chunks it needs and still detect any that were reordered, repeated or dropped. The optional footer holds
// the object's attributes and its table of parts, also encrypted.
//
// For the S3 gateway, the package also hides object names ([Keys.HashName]) and seals the envelope that binds an
// object to its name ([Keys.SealEnvelope]). The format is specified in FORMAT.md.
package seal

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
)

// ErrCorrupt means that the object was changed, or belongs to another name. Retrying does not help.
var ErrCorrupt = errors.New("object is corrupt")

// ErrKey means that the object was sealed under another backup key or for another target.
var ErrKey = errors.New("encrypted with another backup key")

// ErrVersion means that a header is authentic but uses a format unknown to this release. It does not indicate damage.
var ErrVersion = errors.New("the format needs a newer coffer")

// Seal encrypts a small object in memory. If a name is given, [Keys.Open] needs the same name to decrypt the result.
func (k *Keys) Seal(name string, plain []byte) []byte { return k.seal(Options{Name: name}, plain) }

// SealFenced is like [Keys.Seal], but sets [Options.Fence].
func (k *Keys) SealFenced(name string, plain []byte) []byte {
	return k.seal(Options{Name: name, Fence: true}, plain)
}

func (k *Keys) seal(o Options, plain []byte) []byte {
	var sealed bytes.Buffer
	sealed.Grow(int(SealedSize(int64(len(plain)))))

	// Writing to a bytes.Buffer never fails.
	w := must(NewWriter(&sealed, k, o))
	must(w.Write(plain))
	must(w, w.Close())
	return sealed.Bytes()
}

// Open opens what [Keys.Seal] returned. It returns verified bytes or an error, never both.
func (k *Keys) Open(name string, sealed []byte) ([]byte, error) {
	size := int64(len(sealed))
	if _, sizeErr := PlainSize(size); sizeErr != nil {
		// A newer object may have a size that is impossible in this version.
		if _, err := OpenObjectKey(k, sealed, name); errors.Is(err, ErrVersion) {
			return nil, err
		}
		return nil, sizeErr
	}

	r, err := ReadStart(context.Background(), memorySource(sealed), size, size, k, name)
	if err != nil {
		return nil, err
	}
	defer r.Close()

	plain := bytes.NewBuffer(make([]byte, 0, len(sealed)))
	if _, err := io.Copy(plain, r); err != nil {
		return nil, fmt.Errorf("opening %q: %w", name, err)
	}
	return plain.Bytes(), nil
}

// must returns v, or panics if err is not nil. It wraps calls that can fail only because of a bug in this package.
func must[T any](v T, err error) T {
	if err != nil {
		panic("seal: internal error: " + err.Error())
	}
	return v
}
