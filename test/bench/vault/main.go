//go:build linux

// Command vault measures a vault of three servers on this machine: how long a recovery takes, without Argon2, and how
// many guesses a second the servers answer. Recoveries use SoftHSM tokens. Guesses use keys in memory, because SoftHSM
// can only evaluate about a thousand guesses a second. TestManyAccounts in package ledger measures a million accounts.
//
// Then it fills three coffer-vault processes with the users of an app; see [measureApp] and [measureAbandoned].
package main

import (
	"context"
	"crypto/ed25519"
	"errors"
	"flag"
	"fmt"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"coffer/test/bench"
	"coffer/test/testfiles"
	"coffer/test/testuser"
	"coffer/vault/client"
	"coffer/vault/ppss"
	"coffer/vault/protocol"
	"coffer/vault/vaulttest"
)

func main() {
	if len(os.Args) == 5 && os.Args[1] == "server" {
		fmt.Fprintln(os.Stderr, serve(os.Args[2], os.Args[3], os.Args[4]))
		os.Exit(1)
	}
	accounts := flag.Int("accounts", 250, "accounts to guess at, at most 250; each gets nine guesses")
	clients := flag.Int("clients", 128, "guesses at the same time")
	users := flag.Int("users", 100_000, "users of the app; 0 skips them")
	abandoned := flag.Int("abandoned", 200_000, "accounts without guesses left, in another vault; 0 skips them")
	sample := flag.Int("sample", 500, "users of the app who sign up and recover with the real client")
	allKeys := flag.Bool("all-keys", false, "make keys for all users of the app, not only for those who guess")
	client.Argon2Cost = ppss.Argon2Params{Time: 1, Memory: 64, Threads: 1}
	bench.Main(os.TempDir(), func(t *testing.T) {
		if *sample < 1 || (*users > 0 && *sample >= *users) {
			t.Fatal("-sample must be at least 1, and less than -users")
		}

		recovery := with(t, "hsm", func(v *vault) (float64, error) { return v.recoveries(t.Context(), 20) })
		bench.Want("recovery/time-to-argon2", recovery, "<=", 1.25)
		guess := with(t, "memory", func(v *vault) (float64, error) {
			return v.guesses(t.Context(), *accounts, *clients)
		})

		// Most of the cost of a guess is the three rounds of requests to the other servers.
		bench.Want("guess/cpu-to-evaluation", guess/evaluationCPU(t), "<=", 80)
		if *users > 0 {
			measureApp(t, *users, *sample, *allKeys)
		}
		if *abandoned > 0 {
			measureAbandoned(t, *abandoned, *sample)
		}
	})
}

// vault is a vault of three processes.
type vault struct {
	laptops   []*client.Client
	servers   []*vaulttest.Peer
	processes []*testuser.Process
}

// with starts a vault, calls measure, and stops the vault. keys is "hsm" or "memory".
func with(t *testing.T, keys string, measure func(*vault) (float64, error)) float64 {
	v := new(vault)
	for range 3 {
		m := testuser.New(t)
		p := m.Start("/proc/self/exe", "server", m.Path("server"), testuser.FreeAddress(t), keys)
		defer p.Kill()
		v.processes = append(v.processes, p)
		testfiles.Must(t, v.join(t.Context(), m.Path("server")))
	}
	time.Sleep(time.Second) // the last server calls the others
	_, err := v.laptops[0].Check(t.Context())
	testfiles.Must(t, err)
	result, err := measure(v)
	testfiles.Must(t, err)
	return result
}

// join waits for a server to write its pairing code to a file, and makes its owner a friend.
func (v *vault) join(ctx context.Context, home string) error {
	name := fmt.Sprint("Friend ", len(v.laptops))
	c := &client.Client{Path: home + ".vault", Keys: [][32]byte{{byte(len(v.laptops))}}}
	v.laptops = append(v.laptops, c)
	if len(v.laptops) > 1 {
		if err := v.invite(ctx, name, c); err != nil {
			return err
		}
	}

	text, err := os.ReadFile(filepath.Join(home, codeFile))
	for end := time.Now().Add(time.Minute); err != nil && time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		text, err = os.ReadFile(filepath.Join(home, codeFile))
	}
	line, err := client.ParseCard(string(text))
	if err == nil {
		v.servers = append(v.servers, &vaulttest.Peer{Address: line.Address})
		_, err = c.Join(ctx, line, name, false)
	}
	return err
}

// invite has the first friend invite and vote for person.
func (v *vault) invite(ctx context.Context, name string, person *client.Client) error {
	invitation, err := v.laptops[0].Invite(ctx, name, func() (string, error) { return "", nil })
	if err != nil {
		return err
	}
	if _, err := person.Join(ctx, invitation.Credential, "", false); err != nil {
		return err
	}

	code, err := person.FriendCode()
	if err != nil {
		return err
	}
	_, err = v.laptops[0].Confirm(ctx, name, code)
	return err
}

const (
	keysPerLine       = 3
	guessesPerAccount = 9 // the tenth would destroy the key
)

// admit returns the owner keys of n new accounts, and the membership.
func (v *vault) admit(ctx context.Context, n int) (owners []ed25519.PrivateKey, list protocol.Membership, err error) {
	err = v.servers[0].ReadGossip(ctx, func(gossip *protocol.GossipResponse) bool {
		list = gossip.Items[1].Membership.Membership
		return false
	})
	protocol.CardMemory = 64
	for err == nil && len(owners) < n {
		friend := protocol.OwnerKey(v.laptops[len(owners)/keysPerLine%3].Keys[0], list.Vault)
		line := protocol.NewInvitationKeys(protocol.NewCode())
		t := &protocol.GossipRequest{Items: []protocol.Item{{Invitation: protocol.NewInvitation(friend, &list, "Guest",
			protocol.NextNumber(time.Now(), 0), line)}}, Skip: math.MaxUint32}
		for by := line.Key; len(t.Items) <= keysPerLine; by = owners[len(owners)-1] {
			_, owner, _ := ed25519.GenerateKey(nil)
			owners, t.Items = append(owners, owner), append(t.Items,
				protocol.Item{Admission: protocol.NewAdmission(by, list.Vault, protocol.Public(owner))})
		}
		for _, s := range v.servers {
			err = errors.Join(err, s.Call(ctx, protocol.PathGossip, t, new(protocol.GossipResponse)))
		}
	}
	return owners, list, err
}

// recoveries returns the median time of a recovery without Argon2, as a fraction of the time that Argon2 takes to derive the
// key of the card.
func (v *vault) recoveries(ctx context.Context, n int) (float64, error) {
	r, err := v.laptops[0].Register(ctx, "right", false)
	if err != nil {
		return 0, err
	}
	var times, hashes []float64
	for len(times) < n {
		begin := time.Now()
		protocol.CardKey(r.Card.Code)
		argon := time.Since(begin)
		begin = time.Now()
		found, err := client.Find(ctx, r.Card)
		if err != nil {
			return 0, err
		}
		if _, err := found.Try(ctx, "right"); err != nil {
			return 0, err
		}
		times = append(times, float64((time.Since(begin)-argon).Microseconds())/1000)
		hashes = append(hashes, float64(argon.Microseconds())/1000)
	}
	slices.Sort(times)
	slices.Sort(hashes)
	fmt.Printf("a recovery takes %.0f ms, and Argon2 another %.0f ms\n", times[n/2], hashes[n/2])
	return times[n/2] / hashes[n/2], nil
}

// evaluationCPU returns the seconds of CPU time for one evaluation of the OPRF, which is the least that a guess could cost.
func evaluationCPU(t *testing.T) float64 {
	const rounds = 5000
	key, element := ppss.GenerateKey()
	before := bench.OwnCPU()
	for range rounds {
		_, err := ppss.Evaluate(key, element)
		testfiles.Must(t, err)
	}
	return (bench.OwnCPU() - before) / rounds
}

// guesses returns the seconds of CPU time that a guess costs all servers and its client.
func (v *vault) guesses(ctx context.Context, accounts, clients int) (float64, error) {
	owners, list, err := v.admit(ctx, accounts)
	if err != nil {
		return 0, err
	}
	var links []*http.Client
	for _, s := range v.servers {
		links = append(links, &http.Client{Transport: &http.Transport{TLSClientConfig: protocol.ServerTLS(&s.ID),
			MaxIdleConnsPerHost: clients}})
	}
	all := make([]*protocol.Guess, guessesPerAccount*accounts)
	if err := each(accounts, clients, func(i int) error {
		own, err := v.account(ctx, links, owners[i], list)
		for j, g := range own {
			all[j*accounts+i] = g
		}
		return err
	}); err != nil {
		return 0, err
	}
	begin, cpu := time.Now(), v.cpu()
	err = each(len(all), clients, func(i int) error {
		s := i % len(links)
		return protocol.Call(ctx, links[s], v.servers[s].Address, protocol.PathGuess, all[i], new(protocol.Evaluation))
	})
	took, n := time.Since(begin), float64(len(all))
	perGuess := float64((v.cpu() - cpu).Microseconds()) / n
	fmt.Printf("%.0f guesses/s; each takes %.0f us of processor time, clients included: %.0f/s on two idle cores\n",
		n/took.Seconds(), perGuess, 2e6/perGuess)
	return perGuess / 1e6, err
}

// cpu returns the CPU time of the servers and this process. It hardly depends on other programs on the machine.
func (v *vault) cpu() time.Duration {
	sum := bench.OwnCPU()
	for _, p := range v.processes {
		sum += bench.Used(p).CPU
	}
	return time.Duration(sum * float64(time.Second))
}

// account creates an account at the servers, and returns its guesses for it.
func (v *vault) account(
	ctx context.Context, links []*http.Client, owner ed25519.PrivateKey, list protocol.Membership,
) ([]*protocol.Guess, error) {
	_, card, err := ed25519.GenerateKey(nil)
	if err != nil {
		return nil, err
	}

	number := protocol.NextNumber(time.Now(), 0)
	_, element := ppss.GenerateKey()
	puts := &protocol.PutBatch{Owner: protocol.Public(owner), Parts: []protocol.AccountPart{protocol.NewCardPart(owner, card, 1)}}
	record := &protocol.Record{
		Version: protocol.RecordVersion, Membership: list,
		Time: 1, Memory: 64, Threads: 1, Envelope: make([]byte, ppss.EnvelopeSize),
	}
	for i, s := range v.servers {
		var k protocol.KeyResponse
		request := protocol.NewKeyRequest(owner, s.ID, number, element)
		if err := protocol.Call(ctx, links[i], s.Address, protocol.PathPut, puts, new(protocol.State)); err != nil {
			return nil, err
		}
		if err := protocol.Call(ctx, links[i], s.Address, protocol.PathKey, request, &k); err != nil {
			return nil, err
		}
		record.Shares = append(record.Shares, protocol.RecordShare{Server: s.ID, Public: k.Public})
	}

	puts.Parts = []protocol.AccountPart{protocol.NewAccountPart(owner, protocol.KindRecord, number, protocol.Encode(record))}
	var state protocol.State
	for i, s := range v.servers {
		if err := protocol.Call(ctx, links[i], s.Address, protocol.PathPut, puts, &state); err != nil {
			return nil, err
		}
	}

	var guesses []*protocol.Guess
	for range guessesPerAccount {
		_, element := ppss.GenerateKey()
		guesses = append(guesses,
			protocol.NewGuess(card, protocol.Public(owner).AccountID(), state.Numbers.Scope(), element))
	}
	return guesses, nil
}

// each calls f for 0 to n-1, several at the same time, and returns the first error.
func each(n, parallel int, f func(int) error) error {
	var g errgroup.Group
	g.SetLimit(parallel)
	for i := range n {
		g.Go(func() error { return f(i) })
	}
	return g.Wait()
}
