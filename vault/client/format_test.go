package client_test

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"flag"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"coffer/test/testfiles"
	"coffer/test/testvault"
	"coffer/vault/client"
	"coffer/vault/node"
	"coffer/vault/protocol"
)

var update = flag.Bool("update", false, "write the example files in testdata")

// examples contains the file of a laptop, and the folder of its server without the token.
const examples = "testdata/v1"

// example is a vault of one friend, with fixed keys.
type example struct {
	laptop *client.Client
	server *node.Node
	logs   *observer.ObservedLogs
	stop   func()
}

// startExample runs the laptop and the server whose files are in dir.
func startExample(t *testing.T, dir string) *example {
	key, err := ecdsa.ParseRawPrivateKey(elliptic.P256(), bytes.Repeat([]byte{3}, 32))
	testfiles.Must(t, err)
	template := &x509.Certificate{SerialNumber: big.NewInt(1)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	testfiles.Must(t, err)
	leaf, err := x509.ParseCertificate(der)
	testfiles.Must(t, err)

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	testfiles.Must(t, err)
	core, logs := observer.New(zap.ErrorLevel)
	server, err := node.New(node.Config{
		Dir: dir, Listener: listener, Token: testvault.InMemory{}, Log: zap.New(core),
		Certificate: tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf},
	})
	testfiles.Must(t, err)

	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- server.Run(ctx) }()
	stop := sync.OnceFunc(func() {
		cancel()
		testfiles.Must(t, <-done)
	})
	t.Cleanup(stop)

	laptop := &client.Client{Path: filepath.Join(dir, "laptop"), Keys: [][32]byte{{1}}}
	return &example{laptop: laptop, server: server, logs: logs, stop: stop}
}

// openExample runs a copy of the committed files.
func openExample(t *testing.T) (e *example, dir string) {
	dir = t.TempDir()
	testfiles.Must(t, os.CopyFS(dir, os.DirFS(examples)))
	e = startExample(t, dir)
	testfiles.Must(t, e.laptop.AddAddress(t.Context(), e.server.NewPairingCode().Address))
	return e, dir
}

// try tests a password as a new machine does.
func try(t *testing.T, card client.Card, password string) (*client.RecoveryResult, error) {
	recovery, err := client.Find(t.Context(), card)
	if err != nil {
		return nil, err
	}
	return recovery.Try(t.Context(), password)
}

func writeExamples(t *testing.T) {
	dir := t.TempDir()
	e := startExample(t, dir)
	_, err := e.laptop.Join(t.Context(), e.server.NewPairingCode(), "Anna", false)
	testfiles.Must(t, err)
	set, err := e.laptop.Register(t.Context(), "right", false)
	testfiles.Must(t, err)
	testfiles.Must(t, e.laptop.UpdateMetadata(t.Context(), func([]byte) ([]byte, error) { return []byte("metadata"), nil }))
	if _, err := try(t, set.Card, "wrong"); !errors.As(err, new(*client.WrongPasswordError)) {
		t.Fatal(err)
	}

	v := testvault.New(t, 0)
	v.Join(v.NewLaptop(), v.Invitation(e.laptop, "Ben"))
	_, err = e.laptop.Check(t.Context())
	testfiles.Must(t, err)
	e.stop()

	for _, path := range []string{filepath.Join(dir, "log"), e.laptop.Path + ".lock", examples} {
		testfiles.Must(t, os.RemoveAll(path))
	}
	testfiles.Must(t, os.CopyFS(examples, os.DirFS(dir)))
}

// Files of format 1 must stay readable: the laptop's file, and a server's ledger, gossip and key file.
func TestExampleFiles(t *testing.T) {
	if *update {
		writeExamples(t)
	}

	e, _ := openExample(t)
	if version := e.server.Status().Version; version != protocol.Version {
		t.Errorf("the server has version %d", version)
	}
	testfiles.Must(t, e.laptop.ComparePassword("right"))
	report, err := e.laptop.Check(t.Context())
	if err != nil || report.Password.Guesses != 1 || len(report.Invitations) != 1 {
		t.Fatalf("%+v, %v", report, err)
	}

	got, err := try(t, report.Password.Card, "right")
	if err != nil || got.Key != e.laptop.Keys[0] || string(got.Metadata) != "metadata" {
		t.Errorf("%+v, %v", got, err)
	}
}

func TestNewerFileIsNotChanged(t *testing.T) {
	laptop := testvault.New(t, 0).NewLaptop()
	newer := protocol.Encode([]any{2, "other fields"})
	testfiles.Must(t, os.WriteFile(laptop.Path, newer, 0o600))

	_, checkErr := laptop.Check(t.Context())
	_, joinErr := laptop.Join(t.Context(), client.Card{Address: "127.0.0.1:1", Code: protocol.NewCode()}, "Anna", true)
	for _, err := range []error{checkErr, joinErr} {
		if err == nil || err.Error() != "a newer version wrote "+laptop.Path+". Update coffer" {
			t.Errorf("got %v", err)
		}
	}
	if now, err := os.ReadFile(laptop.Path); err != nil || !bytes.Equal(now, newer) {
		t.Errorf("the file has changed: %x, %v", now, err)
	}
}

// A damaged key file is logged once, however often it is read. The laptop renews the record.
func TestDamagedKeyFile(t *testing.T) {
	e, dir := openExample(t)
	files, err := filepath.Glob(filepath.Join(dir, "keys", "*", "*"))
	testfiles.Must(t, err)
	testfiles.Must(t, os.WriteFile(files[0], []byte("damaged"), 0o600))

	report, err := e.laptop.Check(t.Context())
	if err != nil || report.Password.Working != 1 {
		t.Fatalf("%+v, %v", report, err)
	}
	if n := e.logs.FilterMessage("a key file is damaged").Len(); n != 1 {
		t.Errorf("the log has %d errors about the file", n)
	}
}
