package ppss_test

import (
	"crypto/rand"
	"fmt"
	"log"

	"coffer/vault/ppss"
)

// This example protects a key with a password and three servers. Any two of them recover it.
func Example() {
	const n, t = 3, 2
	vault := []byte("id of the vault")
	account := []byte("id of the account")
	epoch := []byte("number of the record")
	header := []byte("public fields of the record")
	salt := make([]byte, 16)
	rand.Read(salt)

	// Each server has its own key. A real server keeps it in an HSM, and counts the guesses.
	var serverKeys [n][32]byte
	for i := range serverKeys {
		serverKeys[i], _ = ppss.GenerateKey()
	}
	serverID := func(i int) []byte { return fmt.Appendf(nil, "server %d", i) }

	// evaluate lets one server evaluate a password. The server sees only the blinded element.
	evaluate := func(server int, password string) (rho [32]byte) {
		// The cost is low, so that the example is fast. Programs use ppss.DefaultArgon2.
		cost := ppss.Argon2Params{Time: 1, Memory: 64, Threads: 1}
		hash := check(ppss.Stretch(password, salt, vault, account, cost))
		blinded := check(ppss.Blind(ppss.Input(vault, account, epoch, hash)))
		evaluated := check(ppss.Evaluate(serverKeys[server], blinded.Element()))
		return check(blinded.Finalize(evaluated))
	}

	// The registration needs all servers.
	var key [32]byte
	rand.Read(key[:])
	var nodes []ppss.Node
	for i := range n {
		nodes = append(nodes, ppss.Node{ID: serverID(i), Rho: evaluate(i, "correct horse")})
	}
	dealt := check(ppss.Deal(header, epoch, key, t, nodes))

	// During the recovery, server 1 is offline.
	for _, password := range []string{"wrong horse", "correct horse"} {
		var answers []ppss.NodeResponse
		for _, i := range []int{0, 2} {
			rho := evaluate(i, password)
			answers = append(answers, ppss.NodeResponse{Index: i, ID: serverID(i), Masked: dealt.Masked[i], Rho: rho})
		}

		recovered, err := ppss.Recover(header, epoch, dealt.Envelope, n, t, answers)
		fmt.Printf("%s: right key: %v, error: %v\n", password, recovered == key, err)
	}

	// Output:
	// wrong horse: right key: false, error: ppss: secret does not open the envelope
	// correct horse: right key: true, error: <nil>
}

// check stops the example after an error.
func check[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
