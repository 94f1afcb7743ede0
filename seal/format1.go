package seal

import (
	"crypto/aes"
	"crypto/cipher"
	"fmt"
	"strings"
)

// OpenFormat1Name returns the S3 key of an object that format 1 of the S3 gateway has stored under the name sealed. The name is
// authenticated by the object's envelope, which opens only for its own bucket and key.
func (k *Keys) OpenFormat1Name(bucket, sealed, envelope string) (key string, err error) {
	if hashed, isLong := strings.CutPrefix(sealed, "~"); isLong {
		var w wireEnvelope
		w, err = k.openEnvelopeOf(hashed, envelope)
		key = w.LongKey
	} else {
		key, err = k.decryptSegments(sealed)
	}
	if err != nil {
		return "", err
	}

	if _, err := k.OpenEnvelope(bucket, key, envelope); err != nil {
		return "", err
	}
	return key, nil
}

// decryptSegments decrypts each part of a name between slashes, without authenticating it.
func (k *Keys) decryptSegments(sealed string) (string, error) {
	segments := strings.Split(sealed, "/")
	for i, text := range segments {
		raw, err := base32hex.DecodeString(text)
		if err != nil || len(raw) < 2*aes.BlockSize {
			return "", fmt.Errorf("sealed name is malformed: %w", ErrCorrupt)
		}

		iv, padded := raw[:aes.BlockSize], raw[aes.BlockSize:]
		cipher.NewCTR(k.secrets().nameEnc, iv).XORKeyStream(padded, padded)
		segment, ok := unpad(padded)
		if !ok {
			return "", fmt.Errorf("sealed name cannot be decrypted: %w", ErrCorrupt)
		}
		segments[i] = segment
	}
	return strings.Join(segments, "/"), nil
}
