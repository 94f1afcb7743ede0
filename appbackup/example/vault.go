package main

// Do not copy this file: it uses unstable coffer packages, and its servers have no HSM. A real vault consists of
// three machines running coffer-vault.

import (
	"context"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"coffer/vault/cluster"
	"coffer/vault/node"
	"coffer/vault/ppss"
	"coffer/vault/protocol"
)

// localVault is a vault whose servers run in this process.
type localVault struct {
	app     ed25519.PublicKey
	servers sync.WaitGroup
}

// startVault starts three vault servers that admit users of the app with the given public key. The returned group
// describes the servers in the format of "coffer-vault cluster group".
func startVault(ctx context.Context, dir string, app ed25519.PublicKey) (group string, stop func(), err error) {
	v := &localVault{app: app}
	ctx, cancel := context.WithCancel(ctx)
	stop = func() {
		cancel()
		v.servers.Wait()
	}

	group, err = v.start(ctx, dir)
	if err != nil {
		stop()
		return "", nil, err
	}
	return group, stop, nil
}

// start does the equivalent of running "coffer-vault up" three times, followed by "coffer-vault cluster create".
func (v *localVault) start(ctx context.Context, dir string) (group string, err error) {
	var servers []cluster.Server
	for _, name := range []string{"vault-1", "vault-2", "vault-3"} {
		server, err := v.startServer(ctx, filepath.Join(dir, name))
		if err != nil {
			return "", fmt.Errorf("starting %s: %w", name, err)
		}
		servers = append(servers, cluster.Server{Name: name, Pairing: server.NewPairingCode()})
	}

	keys := filepath.Join(dir, "operator")
	if err := cluster.Create(ctx, keys, servers); err != nil {
		return "", err
	}
	status, err := cluster.Inspect(ctx, keys)
	if err != nil {
		return "", err
	}
	return status.Group, nil
}

// readCluster reads the app's private key and the description of the vault servers from dir. The script
// configs/vault-cluster/local.sh creates these files.
func readCluster(dir string) (key ed25519.PrivateKey, group string, err error) {
	text, err := os.ReadFile(filepath.Join(dir, "app.pem"))
	if err != nil {
		return nil, "", err
	}
	if block, _ := pem.Decode(text); block != nil {
		parsed, _ := x509.ParsePKCS8PrivateKey(block.Bytes)
		key, _ = parsed.(ed25519.PrivateKey)
	}
	if key == nil {
		return nil, "", errors.New("app.pem is not an Ed25519 key")
	}

	text, err = os.ReadFile(filepath.Join(dir, "group"))
	return key, strings.TrimSpace(string(text)), err
}

// startServer starts a server that runs until ctx is done.
func (v *localVault) startServer(ctx context.Context, dir string) (*node.Node, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	certificate, err := newCertificate()
	if err != nil {
		return nil, err
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}

	server, err := node.New(node.Config{
		Dir:         dir,
		Listener:    listener,
		Certificate: certificate,
		Token:       plainToken{},
		Apps:        []protocol.PublicKey{protocol.PublicKey(v.app)},
		MaxAccounts: 1000,
	})
	if err != nil {
		listener.Close()
		return nil, err
	}
	v.servers.Go(func() {
		if err := server.Run(ctx); err != nil {
			fmt.Fprintln(os.Stderr, "a vault server has stopped:", err)
		}
	})
	return server, nil
}

// newCertificate returns a self-signed certificate. It needs no name and no dates, because clients compare only its
// key.
func newCertificate() (tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return tls.Certificate{}, err
	}
	template := new(x509.Certificate)
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return tls.Certificate{}, err
	}
	leaf, err := x509.ParseCertificate(der)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}, err
}

// plainToken stands in for a server's HSM. It stores keys unencrypted in its records.
type plainToken struct{}

func (plainToken) NewKey(context.Context, []byte) (record []byte, public [33]byte, err error) {
	key, public := ppss.GenerateKey()
	return key[:], public, nil
}

func (plainToken) Evaluate(_ context.Context, _, record []byte, blinded [33]byte) ([33]byte, error) {
	return ppss.Evaluate([32]byte(record), blinded)
}

func (plainToken) Destroy(context.Context, []byte, []byte) error { return nil }
