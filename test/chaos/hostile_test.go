//go:build linux

package chaos

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"go.uber.org/zap"

	"coffer/hsm/keystore"
	"coffer/raftstore"
	"coffer/test/need"
	"coffer/test/testuser"
	"coffer/vault/node"
	"coffer/vault/ppss"
	"coffer/vault/protocol"
	"coffer/vault/vaulttest"
)

// hostileEnv makes this program a hostile server. It has the disk and the keys of a real one, and takes part in Raft.
// It adds as many guesses of an attacker to the log as it can. It answers no client.
const hostileEnv = "COFFER_CHAOS_HOSTILE"

// floodEnv makes a hostile server fill the log with junk instead of guesses.
const floodEnv = "COFFER_CHAOS_FLOOD"

func hostileServer(ctx context.Context, dir string) error {
	keys, err := keystore.Open(dir, keystore.Settings{})
	if err != nil {
		return err
	}
	defer keys.Close()
	certificate := *keys.Certificate

	v := new(vaulttest.Vault)
	b, err := os.ReadFile(filepath.Join(dir, "gossip"))
	if err = errors.Join(err, v.UnmarshalBinary(b)); err != nil {
		return err
	}
	own := protocol.KeyHash(certificate.Leaf.RawSubjectPublicKeyInfo)
	v.Pull(ctx, vaulttest.Caller{Self: own})
	addresses := make(map[protocol.ServerID]string)
	for _, m := range v.Members() {
		addresses[m.Server], _ = protocol.HostPort(m.Address)
	}
	group, members := node.LogID(v, time.Now())
	go func() { // systemd starts it again for the log of the next day
		for now := group; now == group; now, _ = node.LogID(v, time.Now()) {
			time.Sleep(time.Second)
		}
		os.Exit(1)
	}()
	l, err := raftstore.Start(raftstore.Config{
		Path: filepath.Join(dir, "log", hex.EncodeToString(group[:8])), Group: group, Members: members, Certificate: certificate,
		Address: func(id [32]byte) string { return addresses[id] }, Log: zap.NewNop(),
		Apply: func([][]byte) error { return nil }, CheckSpace: func() error { return nil },
		Heartbeat: 500 * time.Millisecond, // shorter than that of the others, so it wins elections
	})
	if err != nil {
		return err
	}
	server := &http.Server{
		Addr: ":" + protocol.DefaultPort, Handler: l, ErrorLog: log.New(io.Discard, "", 0),
		TLSConfig: &tls.Config{Certificates: []tls.Certificate{certificate}, ClientAuth: tls.RequestClientCert},
	}
	go func() { log.Print(server.ListenAndServeTLS("", "")) }()
	if os.Getenv(floodEnv) != "" {
		flood(ctx, l)
	}
	var guesses []protocol.PutBatch
	for len(guesses) == 0 || !l.Status().IsLeader { // the test writes the guesses, and kills other leaders
		if b, err := os.ReadFile(filepath.Join(dir, "guesses")); err == nil {
			if err := protocol.DecodeStored(b, &guesses); err != nil {
				return err
			}
		}
		time.Sleep(50 * time.Millisecond)
	}
	for i := range guesses {
		if err := l.Propose(ctx, protocol.Encode(&guesses[i])); err != nil {
			return err
		}
	}
	if err := os.WriteFile(filepath.Join(dir, "ordered"), nil, 0o600); err != nil {
		return err
	}
	select {}
}

// flood adds junk to the log as fast as the others accept it.
func flood(ctx context.Context, l *raftstore.Log) {
	for range 64 {
		go func() {
			junk := make([]byte, raftstore.MaxCommand)
			for {
				rand.Read(junk)
				limited, cancel := context.WithTimeout(ctx, time.Second)
				l.Propose(limited, junk)
				cancel()
			}
		}()
	}
	select {}
}

// makeHostile kills a server, and replaces its program with a hostile one.
func (v *vault) makeHostile(s *Server, env ...string) {
	v.t.Helper()
	exe, err := os.Executable()
	if err != nil {
		v.t.Fatal(err)
	}
	s.Kill()
	s.Program, s.Env = []string{exe}, append(env, hostileEnv+"="+s.Dir(), insideEnv+"=1")
}

// restartLeader restarts an honest leader, so that a hostile server can win the election.
func (v *vault) restartLeader(honest []*Server) {
	for _, s := range honest {
		if s.Status().IsLeader {
			s.Kill()
			time.Sleep(2 * time.Second)
			v.start(s)
		}
	}
}

// TestFullDisks lets a hostile server fill the disks of the others. Then another program takes what is left. The
// account can always be read. After the hostile server is removed, the space on the disks is free again.
func TestFullDisks(t *testing.T) {
	need.Slow(t)
	v := newVault(t, "Anna", "Ben", "Carla")
	honest, hostile := v.servers[:2], v.servers[2]
	v.makeHostile(hostile, floodEnv+"=1")
	v.start(hostile)
	logSize := 0
	testuser.Retry(v.t, "the honest servers have no room for junk", func() error {
		v.start(v.servers...) // as systemd does
		v.restartLeader(honest)
		for _, s := range honest {
			status := s.Status()
			logSize = max(logSize, status.LogSize)
			if !status.Full {
				return fmt.Errorf("%s: entry %d", s.Name, status.Applied)
			}
		}
		return nil
	})
	v.servers = honest
	t.Logf("with a log of %d MiB, a server has used at most %.0f MiB", logSize>>20, v.peakMemory())

	var frees []func() error
	for _, s := range honest {
		free, err := s.Fill()
		if err != nil {
			t.Fatal(err)
		}
		frees = append(frees, free)
	}
	for _, s := range v.peers[:2] {
		if err := call(t.Context(), s, protocol.PathRead, &protocol.ReadRequest{Card: protocol.Public(protocol.CardKey(v.card.Code))}, new(protocol.ReadResponse)); err != nil {
			t.Errorf("reading the account from %s, whose disk is full: %v", s.Address, err)
		}
	}
	v.remove("Carla")
	for _, free := range frees {
		if err := free(); err != nil {
			t.Fatal(err)
		}
	}
	v.mustRecover("the removal of the server that filled the disks")
}

// TestHostileServer gives one of three servers to the attacker. The attacker gets twenty guesses at most, and after the
// friends have removed the server, everything works.
func TestHostileServer(t *testing.T) {
	need.Slow(t)
	v := newVault(t, "Anna", "Ben", "Carla")
	honest, hostile := v.servers[:2], v.servers[2]
	th := v.stealCard()
	cardKey := protocol.CardKey(th.card.Code)
	var account protocol.ReadResponse
	v.must("", call(t.Context(), v.peers[0], protocol.PathRead, &protocol.ReadRequest{Account: th.account}, &account))
	var guesses []protocol.PutBatch
	for range 100 {
		_, element := ppss.GenerateKey()
		guesses = append(guesses, protocol.PutBatch{Owner: account.Owner, Guesses: []protocol.Guess{*protocol.NewGuess(cardKey, th.account, th.at, element)}})
	}
	v.makeHostile(hostile)
	if err := os.WriteFile(filepath.Join(hostile.Dir(), "guesses"), protocol.Encode(guesses), 0o600); err != nil {
		t.Fatal(err)
	}
	v.start(hostile)
	testuser.Retry(v.t, "the hostile server leads and has its guesses ordered", func() error {
		if _, err := os.Stat(filepath.Join(hostile.Dir(), "ordered")); err == nil {
			return nil
		}
		v.start(hostile)
		v.restartLeader(honest)
		return errors.New("not yet")
	})
	var wg sync.WaitGroup
	for _, s := range th.servers[:2] {
		wg.Go(func() {
			for i := range guesses {
				th.send(t.Context(), s, &guesses[i].Guesses[0])
			}
		})
	}
	wg.Wait()
	tally(t, "a hostile leader", th.usefulGuesses(1), 2*protocol.GuessBudget)

	// The key is gone, because the attacker has used up the tries. The owner's laptop makes a new card, and renews the
	// record.
	v.remove("Carla")
	v.servers = honest
	r, err := v.client.Check(t.Context())
	v.must("", err)
	v.card = r.Password.Card
	v.mustRecover("the removal of the hostile server")
}

// remove lets the first two friends remove another one.
func (v *vault) remove(name string) {
	v.t.Helper()
	for _, c := range v.laptops[:2] {
		v.must(c.Remove(v.t.Context(), name))
	}
}
