package main

// Do not copy this file. It uses packages of coffer that may change, and its servers have no HSM. A real vault consists
// of three machines with coffer-vault: see "A vault for an app" in docs/VAULT.md.

import (
	"context"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"coffer/ppss"
	"coffer/vault/client"
	"coffer/vault/node"
	"coffer/vault/protocol"
)

// localVault is a vault whose servers run in this process.
type localVault struct {
	dir     string
	app     ed25519.PublicKey
	servers sync.WaitGroup
	laptops []*client.Client // of the operators; the first has begun the vault
}

// startVault starts three servers that admit the users of an app. It returns the text of "coffer friends group".
func startVault(ctx context.Context, dir string, app ed25519.PublicKey) (group string, stop func(), err error) {
	v := &localVault{dir: dir, app: app}
	ctx, cancel := context.WithCancel(ctx)
	stop = func() {
		cancel()
		v.servers.Wait()
	}

	group, err = v.start(ctx)
	if err != nil {
		stop()
		return "", nil, err
	}
	return group, stop, nil
}

func (v *localVault) start(ctx context.Context) (group string, err error) {
	for _, name := range []string{"Dora", "Emil", "Finn"} {
		if err := v.addOperator(ctx, name); err != nil {
			return "", fmt.Errorf("adding the server of %s: %w", name, err)
		}
	}
	if err := v.awaitServers(ctx); err != nil {
		return "", err
	}

	members, err := v.laptops[0].Group(ctx)
	if err != nil {
		return "", err
	}
	return members.String(), nil
}

// addOperator plays "coffer-vault up" and "coffer friends join".
func (v *localVault) addOperator(ctx context.Context, name string) error {
	dir := filepath.Join(v.dir, name)
	server, err := v.startServer(ctx, filepath.Join(dir, "server"))
	if err != nil {
		return err
	}

	laptop := &client.Client{Path: filepath.Join(dir, "laptop"), Keys: make([][32]byte, 1)}
	rand.Read(laptop.Keys[0][:])
	if len(v.laptops) > 0 {
		if err := v.invite(ctx, name, laptop); err != nil {
			return err
		}
	}
	v.laptops = append(v.laptops, laptop)

	_, err = laptop.Join(ctx, server.Pair(), name, false)
	return err
}

// invite plays "coffer friends invite" and "coffer friends confirm".
func (v *localVault) invite(ctx context.Context, name string, laptop *client.Client) error {
	founder := v.laptops[0]
	noPublicAddress := func() (string, error) { return "", nil }
	invitation, err := founder.Invite(ctx, name, noPublicAddress)
	if err != nil {
		return err
	}
	if _, err := laptop.Join(ctx, invitation.Access, name, false); err != nil {
		return err
	}

	code, err := laptop.Code()
	if err != nil {
		return err
	}
	_, err = founder.Confirm(ctx, name, code)
	return err
}

// awaitServers repeats the hourly check of the laptops until each has reached all servers.
func (v *localVault) awaitServers(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	isSilent := func(f client.Friend) bool { return !f.Silent.IsZero() }

	for {
		complete := true
		for _, laptop := range v.laptops {
			report, err := laptop.Check(ctx)
			if err != nil {
				return err
			}
			if len(report.Friends) < len(v.laptops) || slices.ContainsFunc(report.Friends, isSilent) {
				complete = false
			}
		}
		if complete {
			return nil
		}

		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
			return fmt.Errorf("waiting for the servers: %w", ctx.Err())
		}
	}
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

// plainToken replaces the HSM of a server. Its records contain the keys, without encryption.
type plainToken struct{}

func (plainToken) NewKey(context.Context, []byte) (record []byte, public [33]byte, err error) {
	key, public := ppss.GenerateKey()
	return key[:], public, nil
}

func (plainToken) Evaluate(_ context.Context, _, record []byte, blinded [33]byte) ([33]byte, error) {
	return ppss.Evaluate([32]byte(record), blinded)
}

func (plainToken) Destroy(context.Context, []byte, []byte) error { return nil }
