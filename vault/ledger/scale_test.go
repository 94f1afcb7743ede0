package ledger

import (
	"encoding/binary"
	"errors"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"coffer/bench"
	"coffer/internal/exhaustive"
	"coffer/vault/protocol"
)

// TestManyBoxes starts a server with a million boxes. It must answer within 30 seconds, and use at most 600 MiB.
func TestManyBoxes(t *testing.T) {
	boxes := exhaustive.Rounds(20_000, 1_000_000)
	dir, o := t.TempDir(), newOwner()
	f, err := openFile(filepath.Join(dir, "ledger"), nil)
	if err != nil {
		t.Fatal(err)
	}
	record, card := o.record(5, element(), element(), element()), protocol.NewCardPart(o.key, o.card, 1)
	write := func(e *entry) { f.append(protocol.Encode(e)) }
	for i := range boxes {
		owner := publicKey(i + 1)
		c := card
		c.Body = protocol.Encode(&protocol.Card{Key: owner})
		write(&entry{Put: &protocol.Put{Owner: owner, Part: record}})
		write(&entry{Put: &protocol.Put{Owner: owner, Part: c}})
		if i%1000 == 999 {
			f.settled = f.next()
			if _, err := f.f.WriteAt(f.pending, f.size); err != nil {
				t.Fatal(err)
			}
			f.size, f.pending = f.next(), f.pending[:0]
		}
	}
	if err := f.close(); err != nil {
		t.Fatal(err)
	}
	start(t, dir, boxes)
}

// start runs a server, and asks it for the last box.
func start(t *testing.T, dir string, boxes int) {
	program := filepath.Join(t.TempDir(), "coffer-vault")
	if out, err := exec.Command("go", "build", "-o", program, "coffer/cmd/coffer-vault").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	first, err := os.MkdirTemp("", "vault") // a server with a ledger makes no new keys
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(first)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l.Close()
	address := l.Addr().String()
	args := []string{"up", "--foreground", "--dir", first, "--listen", address}
	server, err := bench.Start(nil, dir+".log", program, args...)
	for end := time.Now().Add(time.Minute); err == nil && time.Now().Before(end) && exec.Command(program, "up", "--dir", first).Run() != nil; {
		time.Sleep(50 * time.Millisecond)
	}
	if err == nil {
		server.Stop()
		err = os.Rename(filepath.Join(dir, "ledger"), filepath.Join(first, "ledger"))
	}
	if err == nil {
		server, err = bench.Start(nil, dir+".log", program, args...)
	}
	if err != nil {
		t.Fatal(err)
	}
	defer server.Stop()
	begin := time.Now()
	c := &http.Client{Transport: &http.Transport{TLSClientConfig: protocol.ServerTLS(nil), DisableKeepAlives: true}}
	for {
		var box protocol.Contents
		err := protocol.Call(t.Context(), c, address, protocol.PathRead, &protocol.Read{Card: publicKey(boxes)}, &box)
		if err == nil && box.Owner == publicKey(boxes) {
			break
		}
		if time.Since(begin) > 10*time.Minute {
			t.Fatalf("the server does not answer: %v", err)
		}
		time.Sleep(10 * time.Millisecond)
	}
	took := time.Since(begin)
	used, err1 := server.CPU()
	memory, err2 := server.PeakRSS()
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}
	t.Logf("%d boxes: the server answers after %v, with %v of processor time and %d MiB", boxes, took.Round(time.Millisecond), used, memory>>20)
	if used > 30*time.Second { // on a busy machine, the time says nothing
		t.Errorf("the start takes %v", used)
	}
	if memory > 600<<20 {
		t.Errorf("%d MiB", memory>>20)
	}
}

func publicKey(i int) (k protocol.PublicKey) {
	binary.BigEndian.PutUint64(k[:], uint64(i))
	return k
}
