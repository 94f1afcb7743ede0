//go:build linux

package chaos

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"math"
	"math/big"
	"net"
	"net/url"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"coffer/raftstore"
	"coffer/vault/ppss"
	"coffer/vault/protocol"
)

// attackEnv makes this program an attacker. It names a file with a [plan]. The attacker has its own process, so that
// it takes no turns from the owner's goroutines.
const attackEnv = "COFFER_CHAOS_ATTACK"

// The attacker has other addresses than the owner.
var attackerAddresses = []string{"10.77.0.201", "10.77.0.202", "10.77.0.203", "10.77.0.204"}

const (
	// heldConnections is how many connections the attacker keeps open to each server. No server allows so many.
	heldConnections = 1200
	// fullStrength is what the attacker prints when it has opened heldConnections to each server.
	fullStrength = "at full strength"
)

// plan tells the attacker what to do.
type plan struct {
	Attacks []string // names; it takes them in turn
	Servers []target
	List    protocol.Membership
	Victim  protocol.AccountID

	// Only an invited person uses these.
	Owner, Card ed25519.PrivateKey
}

type target struct {
	ID      protocol.ServerID
	Address string
}

// attack uses one new connection to a server. It ignores errors, because the server is free to hang up.
type attack struct {
	name string
	run  func(*plan, target, net.Conn)
}

var unauthenticatedAttacks = []attack{
	{"silent connections", func(*plan, target, net.Conn) {}},
	{"replayed handshakes", func(_ *plan, _ target, c net.Conn) { c.Write(clientHello()) }},
	{"huge certificates", func(_ *plan, _ target, c net.Conn) { handshake(c, hugeCertificate()) }},
	{"certificates that just fit", func(_ *plan, _ target, c net.Conn) { handshake(c, largeCertificate()) }},
	{"huge headers", func(_ *plan, _ target, c net.Conn) { handshake(c).Write(stalled(30 << 10)) }},
	{"slow headers", func(_ *plan, _ target, c net.Conn) { handshake(c).Write(stalled(5000)[:4800]) }},
	{"slow bodies with many headers", func(_ *plan, _ target, c net.Conn) { handshake(c).Write(stalled(4800)) }},
	{"slow bodies", func(_ *plan, _ target, c net.Conn) { handshake(c).Write(stalled(140)) }},
	{"huge bodies", func(_ *plan, _ target, c net.Conn) {
		handshake(c).Write(request(protocol.PathPut, make([]byte, 512<<10)))
	}},
	{"deep messages", func(_ *plan, _ target, c net.Conn) {
		nulls := make([]any, protocol.MaxItems)
		list := []any{[]any{protocol.VaultID{}, 1, nulls}, nulls}
		pair := []any{[32]byte{}, slices.Repeat([]any{list}, protocol.MaxItems), [32]byte{}, []string{}}
		nested := request(protocol.PathGossip, bytes.Repeat([]byte{0x81}, protocol.MaxMessage))
		send(c, bytes.Repeat(message(protocol.PathPair, pair), 4), nested)
	}},
	{"false signatures", func(p *plan, _ target, c net.Conn) {
		signed := protocol.Signed{By: p.List.Friends[0].Key, Sig: protocol.Signature{1}}
		item := protocol.Item{Admission: &protocol.Admission{Owner: protocol.PublicKey{1}, Signed: signed}}
		tell := &protocol.GossipRequest{Items: slices.Repeat([]protocol.Item{item}, protocol.MaxItems), Signed: signed}
		part := protocol.AccountPart{Kind: protocol.KindMetadata, Number: math.MaxUint64, Body: make([]byte, 15<<10)}
		puts := &protocol.PutBatch{Owner: signed.By, Parts: slices.Repeat([]protocol.AccountPart{part}, protocol.NumKinds)}
		send(c, bytes.Repeat(message(protocol.PathGossip, tell), 4), message(protocol.PathPut, puts))
	}},
	{"reads that test a key", func(p *plan, _ target, c net.Conn) {
		send(c, bytes.Repeat(message(protocol.PathRead, &protocol.ReadRequest{Account: p.Victim}), 20))
	}},
	{"Raft streams", func(_ *plan, _ target, c net.Conn) {
		handshake(c, smallCertificate()).Write(request(raftstore.Path+"00", make([]byte, 512<<10)))
	}},
}

var invitedAttacks = []attack{
	{"new keys", func(p *plan, to target, c net.Conn) {
		key := protocol.NewKeyRequest(p.Owner, to.ID, protocol.NextNumber(time.Now(), 0), element())
		send(c, bytes.Repeat(message(protocol.PathKey, key), 4))
	}},
	{"guesses in new rounds", func(p *plan, _ target, c net.Conn) {
		// The account has a card, but no record. Each round lasts a second, until the account may not change any more.
		const lastRound = 20
		round := min(uint64(time.Since(attackStart)/time.Second)+1, lastRound)
		owner := protocol.Public(p.Owner)
		part := protocol.NewAccountPart(p.Owner, protocol.KindReset, round, nil)
		guess := protocol.NewGuess(p.Card, owner.AccountID(), protocol.GuessScope{0, 1, round}, element())
		puts := &protocol.PutBatch{Owner: owner, Parts: []protocol.AccountPart{part}}
		send(c, message(protocol.PathPut, puts), message(protocol.PathGuess, guess))
	}},
	{"new servers", func(p *plan, _ target, c net.Conn) {
		server := smallCertificate()
		confirmed := protocol.ConfirmationHash(p.List.Vault, protocol.Public(p.Owner))
		confirmation := protocol.Confirmation{
			PublicKeyInfo: server.Leaf.RawSubjectPublicKeyInfo,
			Sig:           must(ecdsa.SignASN1(rand.Reader, server.PrivateKey.(*ecdsa.PrivateKey), confirmed)),
		}
		choice := protocol.NewServerChoice(p.Owner, p.List.Vault, uint64(time.Now().UnixNano()), confirmation)
		send(c, message(protocol.PathGossip, &protocol.GossipRequest{Items: []protocol.Item{{Server: choice}}}))
	}},
}

var attackStart = time.Now()

// runAttacker follows the plan in a file until it is killed.
func runAttacker(file string) {
	p := new(plan)
	if err := protocol.DecodeStored(must(os.ReadFile(file)), p); err != nil {
		panic(err)
	}
	attacks := slices.DeleteFunc(slices.Concat(unauthenticatedAttacks, invitedAttacks), func(a attack) bool {
		return !slices.Contains(p.Attacks, a.name)
	})

	var strong sync.WaitGroup
	for _, to := range p.Servers {
		strong.Add(1)
		var opened atomic.Int64
		held := make([]atomic.Pointer[net.TCPConn], heldConnections)
		for range 32 {
			go func() {
				for {
					c, err := dialAsAttacker(to, int(opened.Load()))
					if err != nil {
						time.Sleep(10 * time.Millisecond)
						continue
					}
					n := int(opened.Add(1))
					attacks[n/len(attackerAddresses)%len(attacks)].run(p, to, c)
					if old := held[n%len(held)].Swap(c); old != nil {
						old.Close()
					}
					if n == len(held) {
						strong.Done()
					}
				}
			}()
		}
	}
	strong.Wait()
	fmt.Println(fullStrength)
	select {}
}

// dialAsAttacker opens the nth connection to a server.
func dialAsAttacker(to target, n int) (*net.TCPConn, error) {
	from := &net.TCPAddr{IP: net.ParseIP(attackerAddresses[n%len(attackerAddresses)])}
	dialer := net.Dialer{LocalAddr: from, Timeout: time.Second}
	c, err := dialer.Dial("tcp", must(protocol.HostPort(to.Address)))
	if err != nil {
		return nil, err
	}

	// Without lingering, closed connections use up no ports.
	tcp := c.(*net.TCPConn)
	tcp.SetLinger(0)
	return tcp, tcp.SetDeadline(time.Now().Add(10 * time.Second))
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func element() protocol.Element {
	_, e := ppss.GenerateKey()
	return e
}

func handshake(c net.Conn, certificates ...tls.Certificate) *tls.Conn {
	config := protocol.ServerTLS(nil)
	config.Certificates = certificates
	config.DynamicRecordSizingDisabled = true // large records need large buffers
	secure := tls.Client(c, config)
	secure.Handshake()
	return secure
}

// send sends requests, and reads no answer. After them, it starts another request, so that the server does not notice
// when the connection ends.
func send(c net.Conn, requests ...[]byte) {
	secure := handshake(c)
	secure.Write(slices.Concat(requests...))
	secure.Write([]byte("P"))
}

// post returns an HTTP request with about headerBytes of tiny headers, which need the most memory.
func post(path string, body []byte, headerBytes int) []byte {
	b := fmt.Appendf(nil, "POST %s HTTP/1.1\r\nHost: vault\r\nContent-Length: %d\r\n", path, len(body))
	for i := int64(0); len(b) < headerBytes; i++ {
		b = append(strconv.AppendInt(b, i, 36), ":\n"...)
	}
	return append(append(b, "\r\n"...), body...)
}

func request(path string, body []byte) []byte { return post(path, body, 0) }

func message(path string, m any) []byte { return request(path, protocol.Encode(m)) }

// stalled returns the longest request without its last byte.
func stalled(headerBytes int) []byte {
	b := post(protocol.PathGossip, make([]byte, protocol.MaxMessage), headerBytes)
	return b[:len(b)-1]
}

// clientHello returns the first message of a handshake. Sending it again costs the attacker nothing.
var clientHello = sync.OnceValue(func() []byte {
	client, server := net.Pipe()
	defer server.Close()
	go handshake(client)
	b := make([]byte, 16<<10)
	return b[:must(server.Read(b))]
})

var (
	smallCertificate = certificateWithURLs(0)
	largeCertificate = certificateWithURLs(2_800)
	hugeCertificate  = certificateWithURLs(125_000)
)

// certificateWithURLs makes a certificate with n empty URLs. Each has two bytes, and about 150 after parsing.
func certificateWithURLs(n int) func() tls.Certificate {
	return sync.OnceValue(func() tls.Certificate {
		key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
		template := &x509.Certificate{SerialNumber: big.NewInt(1), URIs: slices.Repeat([]*url.URL{{}}, n)}
		der := must(x509.CreateCertificate(rand.Reader, template, template, key.Public(), key))
		return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: must(x509.ParseCertificate(der))}
	})
}
