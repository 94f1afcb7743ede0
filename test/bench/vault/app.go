//go:build linux

package main

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"coffer/test/bench"
	"coffer/test/testfiles"
	"coffer/test/testuser"
	"coffer/vault/client"
	"coffer/vault/ppss"
	"coffer/vault/protocol"
)

const (
	// appClients is how many users act at the same time.
	appClients = 16
	// One in guessEvery users leaves a wrong guess uncleared.
	guessEvery = 20
)

// app is a vault of three coffer-vault processes with SoftHSM, which admit the users of an app.
type app struct {
	vault
	t        *testing.T
	key      ed25519.PrivateKey
	group    *protocol.Group
	machines []*testuser.Machine
	metrics  []string       // addresses
	links    []*http.Client // keep their connections
}

// measureApp admits users with tickets, and prints the costs. Most users only fill the servers, with as few requests as
// possible. Then a sample signs up and recovers with the real client, which opens a connection for each request.
// Argon2id has its lowest cost.
func measureApp(t *testing.T, users, sample int, allKeys bool) {
	protocol.CardMemory = 64
	ctx := t.Context()
	a := newApp(t, users)
	defer a.stop()

	a.measure("users filled in", users-sample, func(i int) error {
		guesses := i%guessEvery == 0
		return a.fill(ctx, allKeys || guesses, guesses)
	})

	phones := t.TempDir()
	keys := make([][32]byte, sample)
	cards := make([]client.Card, sample)
	a.measure("sign-ups", sample, func(i int) (err error) {
		rand.Read(keys[i][:])
		cards[i], err = a.signUp(ctx, filepath.Join(phones, fmt.Sprint(i)), keys[i])
		return err
	})
	a.measure("recoveries", sample, func(i int) error { return a.recover(ctx, cards[i], keys[i]) })

	for i, m := range a.machines {
		ledger, err := os.Stat(m.Path("server", "ledger"))
		testfiles.Must(t, err)
		if accounts := a.metric(i, "accounts"); accounts != float64(users) {
			t.Fatalf("server %d has %.0f accounts, want %d", i+1, accounts, users)
		}
		fmt.Printf("server %d: %d users, at most %.0f MiB of memory, a ledger of %.1f MiB, a log of %.2f MiB\n",
			i+1, users, bench.Used(a.processes[i]).Peak, float64(ledger.Size())/(1<<20), a.metric(i,
				"log_bytes")/(1<<20))
	}

	a.startNewDay()
	testuser.Retry(t, "a recovery after the starts", func() error { return a.recover(ctx, cards[0], keys[0]) })
}

func newApp(t *testing.T, users int) *app {
	_, key, err := ed25519.GenerateKey(nil)
	testfiles.Must(t, err)
	a := &app{t: t, key: key}

	for range 3 {
		m := testuser.New(t)
		address := testuser.FreeAddress(t)
		metrics := testuser.FreeAddress(t)
		a.machines = append(a.machines, m)
		a.metrics = append(a.metrics, metrics)
		a.processes = append(a.processes,
			startServer(m, "--address", address, "--listen", address, "--metrics", metrics,
				"--app", protocol.Public(key).String(), "--max-accounts", fmt.Sprint(users)))

		m.WaitForOutput(0, "ready", "coffer-vault", "up", "--dir", m.Path("server"))
		lines := strings.Split(strings.TrimSpace(m.Must("coffer-vault", "up", "--dir", m.Path("server"))), "\n")
		m.Write(filepath.Join("server", codeFile), lines[len(lines)-1])
		testfiles.Must(t, a.join(t.Context(), m.Path("server")))

		transport := &http.Transport{TLSClientConfig: protocol.ServerTLS(nil), MaxIdleConnsPerHost: appClients}
		a.links = append(a.links, &http.Client{Transport: transport})
	}

	testuser.Retry(t, "three servers have a leader", func() error {
		if _, err := a.laptops[0].Check(t.Context()); err != nil {
			return err
		}
		if a.group, err = a.laptops[0].Group(t.Context()); err != nil {
			return err
		}
		for i, s := range a.servers {
			if err := s.Call(t.Context(), protocol.PathGossip, &protocol.GossipRequest{},
				new(protocol.GossipResponse)); err != nil {
				return err
			}
			if len(a.group.Addresses) < len(a.servers) || a.metric(i, "has_leader") == 0 {
				return errors.New("not yet")
			}
		}
		return nil
	})
	return a
}

func startServer(m *testuser.Machine, flags ...string) *testuser.Process {
	return m.Start("coffer-vault", append([]string{"up", "--foreground", "--dir", m.Path("server")}, flags...)...)
}

// metric returns the value of a gauge of a server.
func (a *app) metric(server int, name string) (value float64) {
	response, err := http.Get("http://" + a.metrics[server] + "/metrics")
	testfiles.Must(a.t, err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	testfiles.Must(a.t, err)

	_, rest, _ := strings.Cut(string(text), "\ncoffer_vault_"+name+" ")
	_, err = fmt.Sscan(rest, &value)
	testfiles.Must(a.t, err)
	return value
}

// measure calls f for n users, and prints the rate and the CPU time. It returns the calls per second.
func (a *app) measure(what string, n int, f func(int) error) float64 {
	began := time.Now()
	all, own := a.cpu().Seconds(), bench.OwnCPU()
	testfiles.Must(a.t, each(n, appClients, f))

	took := time.Since(began).Seconds()
	clients := bench.OwnCPU() - own
	server := (a.cpu().Seconds() - all - clients) / float64(len(a.processes))
	fmt.Printf("%d %s in %.0f s: %.0f/s; each takes %.2f ms of processor time on a server, and %.2f ms on the client\n",
		n, what, took, float64(n)/took, 1000*server/float64(n), 1000*clients/float64(n))
	return float64(n) / took
}

func (a *app) ticket(_ context.Context, vault protocol.VaultID, owner protocol.PublicKey) ([]byte, error) {
	return protocol.NewTicket(a.key, vault, owner), nil
}

func (a *app) signUp(ctx context.Context, path string, key [32]byte) (client.Card, error) {
	phone := &client.Client{Path: path, Keys: [][32]byte{key}, Ticket: a.ticket}
	if err := phone.JoinGroup(a.group.String()); err != nil {
		return client.Card{}, err
	}
	registration, err := phone.Register(ctx, "right", false)
	if err != nil {
		return client.Card{}, err
	}
	return registration.Card, nil
}

func (a *app) recover(ctx context.Context, card client.Card, key [32]byte) error {
	pinned := func(protocol.VaultID) (*protocol.Group, error) { return a.group, nil }
	recovery, err := client.FindInApp(ctx, card, a.ticket, pinned)
	if err != nil {
		return err
	}
	got, err := recovery.Try(ctx, "right")
	if err != nil {
		return err
	}
	if got.Key != key {
		return errors.New("the vault returns another key")
	}
	return got.Warning
}

// fill creates an account with a card, record and reset on every server. Unless keys is set, the record refers to
// keys that do not exist.
func (a *app) fill(ctx context.Context, keys, guess bool) error {
	owner, card := newKey(), newKey()
	ticket := protocol.NewTicket(a.key, a.group.Membership.Vault, protocol.Public(owner))
	puts := &protocol.PutBatch{Owner: protocol.Public(owner), Ticket: ticket}
	puts.Parts = []protocol.AccountPart{protocol.NewCardPart(owner, card, 1)}
	number := protocol.NextNumber(time.Now(), 0)
	_, element := ppss.GenerateKey()

	record := a.newRecord()
	for i, s := range a.servers {
		key := protocol.KeyResponse{Public: element}
		if keys {
			request := protocol.NewKeyRequest(owner, s.ID, number, element)
			request.Ticket = ticket
			if err := a.call(ctx, i, protocol.PathPut, puts, new(protocol.State)); err != nil {
				return err
			}
			if err := a.call(ctx, i, protocol.PathKey, request, &key); err != nil {
				return err
			}
		}
		record.Shares = append(record.Shares, protocol.RecordShare{Server: s.ID, Public: key.Public})
	}

	puts.Parts = append(puts.Parts,
		protocol.NewAccountPart(owner, protocol.KindRecord, number, protocol.Encode(record)),
		protocol.NewAccountPart(owner, protocol.KindReset, 1, nil))
	at := protocol.GuessScope{number, 1, 1}
	for i := range a.servers {
		var state protocol.State
		if err := a.call(ctx, i, protocol.PathPut, puts, &state); err != nil {
			return err
		}
		if state.Numbers.Scope() != at {
			return fmt.Errorf("server %d has ignored a part", i+1)
		}
	}
	if !guess {
		return nil
	}

	// The log brings the guess to the other servers.
	_, wrong := ppss.GenerateKey()
	signed := protocol.NewGuess(card, puts.Owner.AccountID(), at, wrong)
	return a.call(ctx, 0, protocol.PathGuess, signed, new(protocol.Evaluation))
}

// newRecord returns a record without shares.
func (a *app) newRecord() *protocol.Record {
	return &protocol.Record{
		Version: protocol.RecordVersion, Membership: a.group.Membership,
		Time: 1, Memory: 64, Threads: 1, Envelope: make([]byte, ppss.EnvelopeSize),
	}
}

func newKey() ed25519.PrivateKey {
	seed := make([]byte, ed25519.SeedSize)
	rand.Read(seed)
	return ed25519.NewKeyFromSeed(seed)
}

func (a *app) call(ctx context.Context, server int, path string, request, answer any) error {
	return protocol.Call(ctx, a.links[server], a.servers[server].Address, path, request, answer)
}

func (a *app) stop() {
	for _, p := range a.processes {
		p.Stop()
	}
}

// startNewDay restarts all servers without a log, and prints the size of the new one.
func (a *app) startNewDay() {
	a.stop()
	for _, m := range a.machines {
		testfiles.Must(a.t, os.RemoveAll(m.Path("server", "log")))
	}
	a.start()

	testuser.Eventually(a.t, "the new log has a leader", func() bool { return a.metric(0, "has_leader") == 1 })
	time.Sleep(5 * time.Second)
	fmt.Printf("a new day begins with a log of %.0f bytes\n", a.metric(0, "log_bytes"))
}

// start starts the servers one after the other, and prints what that costs.
func (a *app) start() {
	for i, m := range a.machines {
		began := time.Now()
		a.processes[i] = startServer(m)
		a.processes[i].WaitUntil("the server answers", func() bool {
			return a.servers[i].Call(a.t.Context(), protocol.PathGossip, &protocol.GossipRequest{},
				new(protocol.GossipResponse)) == nil
		})
		used := bench.Used(a.processes[i])
		fmt.Printf("server %d starts in %.1f s, with %.1f s of processor time and %.0f MiB\n",
			i+1, time.Since(began).Seconds(), used.CPU, used.Peak)
	}
}
