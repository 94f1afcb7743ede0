package ppss

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"slices"
	"testing"
)

// TestFakeVaultTestsOnePassword simulates a vault that belongs to an attacker. The attacker chooses
// masked shares so that many passwords give the same secret, each with another majority of servers.
// The owner's client must open the envelope with only one of them.
func TestFakeVaultTestsOnePassword(t *testing.T) {
	for _, n := range []int{1, 3, 5, 7} {
		th := n/2 + 1
		f := &vault{header: []byte("header"), epoch: []byte("epoch")}
		for range n {
			k, _ := GenerateKey()
			f.keys = append(f.keys, k)
		}
		secret, key := [32]byte{1, 2, 3}, [32]byte{9}
		candidates, sets, masked := manyPasswords(t, f, secret, th)
		if len(candidates) != n-th+1 {
			t.Fatalf("n=%d: the attack finds %d candidates, want %d", n, len(candidates), n-th+1)
		}
		f.dealt = &Dealing{Masked: masked}
		for chosen := range candidates {
			shares := f.shares(f.rhos(t, candidates[chosen]))
			some := subset(shares, sets[chosen])
			if interpolate(some, 0) != secret {
				t.Fatalf("n=%d: candidate %d does not give the secret", n, chosen)
			}
			envelope := sealEnvelope(secret, key, f.header, extend(some, n), [12]byte{})
			for i, password := range candidates {
				_, err := Recover(f.header, f.epoch, envelope, n, th, f.responses(f.rhos(t, password)))
				if (err == nil) != (i == chosen) {
					t.Errorf("n=%d: the envelope is for candidate %d, and candidate %d gives %v", n, chosen, i, err)
				}
			}
		}
	}
}

func (v *vault) shares(rhos [][32]byte) []Share {
	var all []Share
	for i, a := range v.responses(rhos) {
		all = append(all, Share{byte(i + 1), XOR(a.Masked, Mask(a.Rho, a.ID, v.epoch))})
	}
	return all
}

// manyPasswords computes masked shares that give the secret for as many passwords as possible. The password
// candidates[j] gives it with the servers in sets[j].
func manyPasswords(t *testing.T, f *vault, secret [32]byte, th int) (candidates []string, sets []int, masked [][32]byte) {
	type equation struct {
		factors []byte // of the masked shares
		sum     [32]byte
	}

	n := len(f.keys)
	var echelon []equation
	pivot := func(e equation) int { return bytes.IndexFunc(e.factors, func(r rune) bool { return r != 0 }) }
	for set := range 1 << n {
		places := subset(f.places(), set)
		if len(places) != th {
			continue
		}

		password := fmt.Sprintf("candidate %d", len(candidates))
		rhos := f.rhos(t, password)
		e := equation{make([]byte, n), secret}
		for _, p := range places {
			lagrange := byte(1)
			for _, o := range places {
				if o != p {
					lagrange = gfMul(lagrange, gfMul(o.X, gfInv(o.X^p.X)))
				}
			}
			e.factors[p.X-1] = lagrange
			m := Mask(rhos[p.X-1], nodeID(int(p.X-1)), f.epoch)
			for k := range m {
				e.sum[k] ^= gfMul(lagrange, m[k])
			}
		}

		for _, q := range echelon {
			at := pivot(q)
			g := gfMul(e.factors[at], gfInv(q.factors[at]))
			for i := range e.factors {
				e.factors[i] ^= gfMul(g, q.factors[i])
			}
			for k := range e.sum {
				e.sum[k] ^= gfMul(g, q.sum[k])
			}
		}
		if pivot(e) < 0 {
			continue // depends on the equations before
		}

		echelon = append(echelon, e)
		candidates = append(candidates, password)
		sets = append(sets, set)
	}

	masked = make([][32]byte, n)
	for i := range masked {
		rand.Read(masked[i][:])
	}
	for _, e := range slices.Backward(echelon) {
		at := pivot(e)
		v := e.sum
		for i := range n {
			for k := range v {
				if i != at {
					v[k] ^= gfMul(e.factors[i], masked[i][k])
				}
			}
		}
		for k := range v {
			masked[at][k] = gfMul(v[k], gfInv(e.factors[at]))
		}
	}
	return candidates, sets, masked
}

func (v *vault) places() []Share {
	var all []Share
	for i := range v.keys {
		all = append(all, Share{X: byte(i + 1)})
	}
	return all
}
