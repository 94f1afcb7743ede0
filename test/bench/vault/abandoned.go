//go:build linux

package main

import (
	"bufio"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"testing"

	"coffer/test/bench"
	"coffer/test/testfiles"
	"coffer/test/testuser"
	"coffer/vault/client"
	"coffer/vault/ppss"
	"coffer/vault/protocol"
)

// measureAbandoned compares the recoveries of a sample of users on an otherwise empty vault with those after the given
// number of other users have spent all their guesses.
func measureAbandoned(t *testing.T, abandoned, sample int) {
	protocol.CardMemory = 64
	ctx := t.Context()
	a := newApp(t, abandoned+sample)
	defer a.stop()

	phones := t.TempDir()
	keys := make([][32]byte, sample)
	cards := make([]client.Card, sample)
	a.measure("sign-ups", sample, func(i int) (err error) {
		rand.Read(keys[i][:])
		cards[i], err = a.signUp(ctx, filepath.Join(phones, fmt.Sprint(i)), keys[i])
		return err
	})
	recoveries := func(when string) float64 {
		testuser.Eventually(t, "the log has a leader", func() bool {
			return a.metric(0, "has_leader")+a.metric(1, "has_leader")+a.metric(2, "has_leader") == 3
		})
		return a.measure("recoveries "+when, sample, func(i int) error { return a.recover(ctx, cards[i], keys[i]) })
	}
	empty := recoveries("on an empty vault")

	a.stop()
	for _, m := range a.machines {
		a.appendAbandoned(m.Path("server", "ledger"), abandoned)
	}
	a.start()
	if accounts := a.metric(0, "accounts"); accounts != float64(abandoned+sample) {
		t.Fatalf("the server has %.0f accounts, want %d", accounts, abandoned+sample)
	}
	bench.Want("abandoned/slowdown-after-restart", empty/recoveries("after a restart"), "<=", 1.5)

	a.startNewDay()
	bench.Want("abandoned/slowdown-on-new-day", empty/recoveries("on a new day"), "<=", 1.5)
}

// appendAbandoned adds n accounts with ten guesses each to the ledger of a stopped server, in the format of PROTOCOL.md.
// Sending them would take half an hour. Their signatures are invalid, which a server does not notice in its own ledger.
func (a *app) appendAbandoned(path string, n int) {
	ledger, err := os.ReadFile(path)
	testfiles.Must(a.t, err)
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	testfiles.Must(a.t, err)
	out := bufio.NewWriterSize(file, 1<<20)

	offset, mark := uint64(len(ledger)), ledger[24:32]
	write := func(put *protocol.Put, guess *protocol.Guess) {
		payload := protocol.Encode([]any{put, guess, nil})
		b := binary.BigEndian.AppendUint32(nil, uint32(len(payload)))
		b = binary.BigEndian.AppendUint32(b, 0)
		b = binary.BigEndian.AppendUint64(b, offset) // synced
		b = binary.BigEndian.AppendUint64(b, offset) // no key has to be destroyed
		b = append(append(b, mark...), payload...)
		binary.BigEndian.PutUint32(b[4:], crc32.Checksum(b[8:], crc32.MakeTable(crc32.Castagnoli)))
		offset += uint64(len(b))
		out.Write(b)
	}

	_, element := ppss.GenerateKey()
	record := a.newRecord()
	for _, s := range a.servers {
		record.Shares = append(record.Shares, protocol.RecordShare{Server: s.ID, Public: element})
	}
	recordBody := protocol.Encode(record)

	for i := range n {
		var owner protocol.PublicKey
		binary.BigEndian.PutUint64(owner[:], uint64(i+1))
		bodies := [][]byte{recordBody, protocol.Encode(&protocol.Card{Key: owner}), nil}
		for kind, body := range bodies {
			write(&protocol.Put{Owner: owner, Part: protocol.AccountPart{Kind: protocol.Kind(kind), Number: 1, Body: body}}, nil)
		}
		for try := range byte(protocol.GuessBudget) {
			write(nil, &protocol.Guess{Account: owner.AccountID(), Scope: protocol.GuessScope{1, 1, 1}, Element: protocol.Element{try}})
		}
	}
	testfiles.Must(a.t, out.Flush())
	testfiles.Must(a.t, file.Close())
}
