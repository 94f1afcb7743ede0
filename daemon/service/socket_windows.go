package service

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"math/big"
	"net"
	"os"
	"time"

	"coffer/internal/durable"
)

// On Windows, the control socket is a loopback TCP port with mutual TLS. The file at the socket's path holds the
// address and a shared secret, which other users cannot read because Windows protects each user's folders.

// handshakeTimeout bounds the wait in case another program has taken over a killed service's port.
const handshakeTimeout = 4 * time.Second

// listenAt opens the control socket as a TLS listener on a free loopback port. It writes the address and a new shared
// secret to the file at path, where clients find them.
func listenAt(path string) (net.Listener, error) {
	secret := make([]byte, ed25519.SeedSize)
	_, _ = rand.Read(secret) // it cannot fail
	config, err := mutualTLSConfig(secret)
	if err != nil {
		return nil, err
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	if err := durable.WriteFile(path, fmt.Appendf(nil, "%s %x\n", l.Addr(), secret), 0o600); err != nil {
		l.Close()
		return nil, err
	}
	return tls.NewListener(l, config), nil
}

// dial connects to the service described by the file at path.
func dial(ctx context.Context, path string) (net.Conn, error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var address string
	var secret []byte
	if _, err := fmt.Sscanf(string(b), "%s %x", &address, &secret); err != nil || len(secret) != ed25519.SeedSize {
		return nil, ErrNotRunning
	}
	config, err := mutualTLSConfig(secret)
	if err != nil {
		return nil, err
	}
	dialer := tls.Dialer{NetDialer: &net.Dialer{Timeout: handshakeTimeout}, Config: config}
	c, err := dialer.DialContext(ctx, "tcp", address)
	if err != nil { // the port is closed, or belongs to another program now
		return nil, ErrNotRunning
	}
	return c, nil
}

// mutualTLSConfig returns a configuration for mutual TLS based on a shared secret. Both sides derive the same certificate from
// the secret, and trust no other.
func mutualTLSConfig(secret []byte) (*tls.Config, error) {
	key := ed25519.NewKeyFromSeed(secret)
	about := &x509.Certificate{DNSNames: []string{"coffer"}, IsCA: true, BasicConstraintsValid: true,
		SerialNumber: big.NewInt(1), NotAfter: time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)}
	der, err := x509.CreateCertificate(nil, about, about, key.Public(), key)
	if err != nil {
		return nil, err
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	pool.AddCert(cert)
	return &tls.Config{ServerName: "coffer", RootCAs: pool, ClientCAs: pool, ClientAuth: tls.RequireAndVerifyClientCert,
		Certificates: []tls.Certificate{{Certificate: [][]byte{der},
			PrivateKey: key}}, MinVersion: tls.VersionTLS13}, nil
}

// peerUID returns the user ID of the client of the control socket. This is always the user of this process, because the
// TLS handshake has proved that the client knows the secret.
func peerUID(net.Conn) (uid uint32, err error) { return uint32(os.Geteuid()), nil }

// isNotRunning reports whether err means that there is no service.
func isNotRunning(err error) bool {
	return errors.Is(err, os.ErrNotExist) || errors.Is(err, ErrNotRunning)
}
