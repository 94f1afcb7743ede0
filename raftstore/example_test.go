package raftstore_test

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"math/big"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"coffer/raftstore"
)

// This example runs a group of three members in one process. Each of them proposes a command.
func Example() {
	dir := check(os.MkdirTemp("", "raftstore"))
	defer os.RemoveAll(dir)

	// The hash of its TLS key names a member. All members must know all names.
	var servers []*httptest.Server
	var members [][32]byte
	addresses := make(map[[32]byte]string)
	for range 3 {
		certificate := selfSignedCertificate()
		server := httptest.NewUnstartedServer(nil)
		server.TLS = &tls.Config{Certificates: []tls.Certificate{certificate}, ClientAuth: tls.RequestClientCert}
		defer server.Close()

		name := sha256.Sum256(certificate.Leaf.RawSubjectPublicKeyInfo)
		servers = append(servers, server)
		members = append(members, name)
		addresses[name] = server.Listener.Addr().String()
	}

	var logs []*raftstore.Log
	var states [3]state
	for i, server := range servers {
		member := check(raftstore.Start(raftstore.Config{
			Path:        filepath.Join(dir, fmt.Sprint("log", i)),
			Group:       [32]byte{1},
			Members:     members,
			Certificate: server.TLS.Certificates[0],
			Address:     func(name [32]byte) string { return addresses[name] },
			Apply:       states[i].apply,
			CheckSpace:  func() error { return nil },
			Heartbeat:   500 * time.Millisecond,
			Log:         zap.NewNop(),
		}))
		defer member.Close()

		server.Config.Handler = member
		server.StartTLS()
		logs = append(logs, member)
	}

	// Propose works on each member. It returns when this member has applied the command, and so all earlier ones.
	for i, command := range []string{"red", "green", "blue"} {
		if err := logs[i].Propose(context.Background(), []byte(command)); err != nil {
			log.Fatal(err)
		}
		fmt.Println("member", i, "has applied", states[i].applied())
	}

	// Output:
	// member 0 has applied [red]
	// member 1 has applied [red green]
	// member 2 has applied [red green blue]
}

// state is what the commands change on one member.
type state struct {
	mu       sync.Mutex
	commands []string
}

// apply ignores repetitions, because the log may contain a command more than once.
func (s *state) apply(commands [][]byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, command := range commands {
		if !slices.Contains(s.commands, string(command)) {
			s.commands = append(s.commands, string(command))
		}
	}
	return nil
}

func (s *state) applied() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.commands)
}

func selfSignedCertificate() tls.Certificate {
	key := check(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	template := &x509.Certificate{SerialNumber: big.NewInt(1)}
	der := check(x509.CreateCertificate(rand.Reader, template, template, key.Public(), key))
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: check(x509.ParseCertificate(der))}
}

// check stops the example after an error.
func check[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
