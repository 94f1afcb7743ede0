package seal

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base32"
	"encoding/binary"
	"fmt"
)

// Limits of names, in bytes.
const (
	MaxName   = 1024 // of a key, as in S3
	maxBucket = 127  // it has 231 characters after sealing, and file systems accept 255
)

var base32hex = base32.NewEncoding("0123456789abcdefghijklmnopqrstuv").WithPadding(base32.NoPadding)

// The first byte of the MAC input identifies the kind of name, for domain separation. 1 is retired.
const (
	macBucket = 2
	macName   = 3
)

// HashName returns the MAC of a bucket name and an object key, as 52 evenly distributed characters from 0-9 and a-v.
// The S3 gateway uses the result to name the object's files. [Keys.OpenHashedName] recovers the bucket and the key
// from a file's envelope.
func (k *Keys) HashName(bucket, key string) string {
	tag := k.nameTag(bucket, key)
	return base32hex.EncodeToString(tag[:])
}

// parseTag decodes the result of [Keys.HashName], rejecting non-canonical encodings.
func parseTag(hashed string) ([32]byte, error) {
	raw, err := base32hex.DecodeString(hashed)
	if err != nil || len(raw) != 32 || base32hex.EncodeToString(raw) != hashed {
		return [32]byte{}, fmt.Errorf("hashed name is malformed: %w", ErrCorrupt)
	}
	return [32]byte(raw), nil
}

// SealBucket encrypts a bucket name as a single path segment. The name must be 1 to 127 bytes long.
//
// The result is deterministic, because the IV is a MAC of the name (the SIV construction). Padding to a multiple of 16
// bytes hides the exact length.
func (k *Keys) SealBucket(bucket string) (string, error) {
	if len(bucket) == 0 || len(bucket) > maxBucket {
		return "", fmt.Errorf("bucket name of %d bytes, not 1 to %d", len(bucket), maxBucket)
	}
	iv := k.bucketIV(bucket)
	padded := pad(bucket)
	cipher.NewCTR(k.secrets().nameEnc, iv).XORKeyStream(padded, padded)
	return base32hex.EncodeToString(append(iv, padded...)), nil
}

// OpenBucket returns the name that [Keys.SealBucket] sealed. It rejects non-canonical encodings.
func (k *Keys) OpenBucket(sealed string) (string, error) {
	raw, err := base32hex.DecodeString(sealed)
	validLength := len(raw) >= 2*aes.BlockSize && len(raw)%aes.BlockSize == 0
	if err != nil || !validLength || base32hex.EncodeToString(raw) != sealed {
		return "", fmt.Errorf("sealed name is malformed: %w", ErrCorrupt)
	}

	iv, padded := raw[:aes.BlockSize], raw[aes.BlockSize:]
	cipher.NewCTR(k.secrets().nameEnc, iv).XORKeyStream(padded, padded)
	bucket, ok := unpad(padded)
	if !ok || bucket == "" || len(bucket) > maxBucket {
		return "", fmt.Errorf("sealed name cannot be decrypted: %w", ErrCorrupt)
	}

	// The counter block is also the MAC, so this comparison authenticates the name.
	if subtle.ConstantTimeCompare(iv, k.bucketIV(bucket)) != 1 {
		return "", fmt.Errorf("sealed name cannot be decrypted: %w", ErrCorrupt)
	}
	return bucket, nil
}

// padMark is the first byte of the padding of a segment.
const padMark = 0x80

// pad appends padMark to a segment, and then zeros up to the end of the block.
func pad(segment string) []byte {
	blocks := len(segment)/aes.BlockSize + 1
	padded := make([]byte, blocks*aes.BlockSize)
	copy(padded, segment)
	padded[len(segment)] = padMark
	return padded
}

// unpad is the inverse of pad. It reports whether the padding is valid.
func unpad(padded []byte) (segment string, ok bool) {
	end := bytes.LastIndexByte(padded, padMark)
	if end < 0 || end < len(padded)-aes.BlockSize || !allZero(padded[end+1:]) {
		return "", false
	}
	return string(padded[:end]), true
}

// bucketIV returns the IV for encrypting a bucket name. The IV is a MAC of the name, so it also authenticates it.
func (k *Keys) bucketIV(bucket string) []byte {
	return k.nameSum(macBucket, "", bucket)[:aes.BlockSize]
}

// nameTag returns the MAC of an object's bucket and key.
func (k *Keys) nameTag(bucket, key string) [32]byte {
	return [32]byte(k.nameSum(macName, bucket, key))
}

// nameSum returns the MAC of its arguments. The bucket is length-prefixed to keep the input unambiguous.
func (k *Keys) nameSum(kind byte, bucket, name string) []byte {
	b := make([]byte, 0, 5+len(bucket)+len(name))
	b = append(b, kind)
	b = binary.BigEndian.AppendUint16(b, uint16(len(bucket)))
	b = append(b, bucket...)
	b = append(b, 0, 0) // the length of a retired field
	b = append(b, name...)

	mac := hmac.New(sha256.New, k.secrets().nameMAC[:])
	mac.Write(b)
	return mac.Sum(nil)
}
