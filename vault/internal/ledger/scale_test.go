package ledger

import (
	"encoding/binary"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"coffer/test/bench"
	"coffer/test/exhaustive"
	"coffer/test/need"
	"coffer/test/testuser"
	"coffer/vault/protocol"
)

// TestManyAccounts starts a server with a million accounts. It must use at most 600 MiB. The time is only logged, for
// "make bench-vault".
func TestManyAccounts(t *testing.T) {
	need.Slow(t)
	accounts := exhaustive.Rounds(20_000, 1_000_000)
	dir, o := t.TempDir(), newOwner()
	f, err := openFile(filepath.Join(dir, "ledger"), nil)
	if err != nil {
		t.Fatal(err)
	}
	record, card := o.record(5, element(), element(), element()), protocol.NewCardPart(o.key, o.card, 1)
	write := func(e *entry) { f.append(protocol.Encode(e)) }
	for i := range accounts {
		owner := publicKey(i + 1)
		c := card
		c.Body = protocol.Encode(&protocol.Card{Key: owner})
		write(&entry{Put: &protocol.Put{Owner: owner, Part: record}})
		write(&entry{Put: &protocol.Put{Owner: owner, Part: c}})
		if i%1000 == 999 {
			f.cleaned = f.next()
			if _, err := f.handle.WriteAt(f.pending, f.size); err != nil {
				t.Fatal(err)
			}
			f.size, f.pending = f.next(), f.pending[:0]
		}
	}
	if err := f.close(); err != nil {
		t.Fatal(err)
	}
	start(t, dir, accounts)
}

// start runs a server, and asks it for the last account.
func start(t *testing.T, dir string, accounts int) {
	m := testuser.New(t)
	program := testuser.Program(t, "coffer-vault")
	address := testuser.FreeAddress(t)

	args := []string{"up", "--foreground", "--dir", m.Path("data"), "--listen", address}
	server := m.Start(program, args...) // a server with a ledger makes no new keys
	server.WaitUntil("the server answers", func() bool { return m.Succeeds(program, "up", "--dir", m.Path("data")) })
	server.Stop()
	if err := os.Rename(filepath.Join(dir, "ledger"), m.Path("data", "ledger")); err != nil {
		t.Fatal(err)
	}

	server = m.Start(program, args...)
	begin := time.Now()
	c := &http.Client{Transport: &http.Transport{TLSClientConfig: protocol.ServerTLS(nil), DisableKeepAlives: true}}
	for {
		var account protocol.ReadResponse
		err := protocol.Call(t.Context(), c, address, protocol.PathRead, &protocol.ReadRequest{Card: publicKey(accounts)}, &account)
		if err == nil && account.Owner == publicKey(accounts) {
			break
		}
		if time.Since(begin) > 10*time.Minute {
			t.Fatalf("the server does not answer: %v", err)
		}
		time.Sleep(10 * time.Millisecond)
	}

	used := bench.Used(server)
	t.Logf("%d accounts: the server answers after %v, with %.1f s of processor time and %.0f MiB",
		accounts, time.Since(begin).Round(time.Millisecond), used.CPU, used.Peak)
	if used.Peak > 600 {
		t.Error("this is too much memory")
	}
}

func publicKey(i int) (k protocol.PublicKey) {
	binary.BigEndian.PutUint64(k[:], uint64(i))
	return k
}
