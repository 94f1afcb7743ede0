//go:build linux

package keystore

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"math/big"
	"os"
	"path/filepath"

	"coffer/internal/durable"
	"coffer/vault/ppss"
)

// identity is the content of the file "identity". It contains no secret.
type identity struct {
	// Name marks the keys of this server in a PKCS#11 token. It is written before the token makes a key.
	Name []byte `json:"name"`

	// The fields below are written when the first start is complete.
	Blob  []byte `json:"blob,omitempty"` // of the key from which the TLS key is derived
	ID    []byte `json:"id,omitempty"`   // SHA-256 of the public TLS key
	InTPM bool   `json:"inTPM,omitempty"`
	NoTPM string `json:"noTPM,omitempty"` // why the optional TPM is not used
}

const nameSize = 16

// identityOwner is the owner of the key in [identity.Blob]. No account has this owner, so no guess can use the key.
var identityOwner = []byte("coffer vault identity\n")

func identityFile(dir string) string { return filepath.Join(dir, "identity") }

func readIdentity(dir string) (*identity, error) {
	content, err := os.ReadFile(identityFile(dir))
	if err != nil {
		return nil, err
	}

	i := new(identity)
	if err := json.Unmarshal(content, i); err != nil {
		return nil, fmt.Errorf("reading %s: %w", identityFile(dir), err)
	}
	if len(i.Name) != nameSize {
		return nil, fmt.Errorf("reading %s: the name is damaged", identityFile(dir))
	}
	return i, nil
}

func (i *identity) write(dir string) error {
	content, err := json.MarshalIndent(i, "", "  ")
	if err != nil {
		return err
	}
	return durable.WriteFile(identityFile(dir), append(content, '\n'), 0o600)
}

// deriveCertificate returns the server's self-signed TLS certificate. Clients pin the public key, so the name and dates
// are irrelevant.
//
// The TLS key is derived from the HSM key in blob, by running the OPRF (RFC 9497) on a fixed input. It is kept in
// memory, because anyone could overload an HSM that signed every handshake.
func deriveCertificate(token Token, blob []byte) (*tls.Certificate, error) {
	blinded, err := ppss.Blind(identityOwner)
	if err != nil {
		return nil, err
	}
	evaluated, err := token.Evaluate(context.Background(), identityOwner, blob, blinded.Element())
	if err != nil {
		return nil, err
	}
	scalar, err := blinded.Finalize(evaluated)
	if err != nil {
		return nil, err
	}
	key, err := ecdsa.ParseRawPrivateKey(elliptic.P256(), scalar[:])
	if err != nil {
		return nil, err
	}

	template := &x509.Certificate{SerialNumber: big.NewInt(1)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, err
	}
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, err
	}
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}, nil
}

func keyHash(certificate *tls.Certificate) []byte {
	hash := sha256.Sum256(certificate.Leaf.RawSubjectPublicKeyInfo)
	return hash[:]
}
