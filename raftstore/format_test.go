package raftstore

import (
	"encoding/hex"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/fxamacker/cbor/v2"
	"github.com/hashicorp/raft"
)

// The messages contain the names of the library's fields. If an update renamed one, older members would read zero.
func TestMessagesDoNotChange(t *testing.T) {
	encode := func(v any) []byte {
		encoded, err := cbor.Marshal(v)
		if err != nil {
			t.Fatal(err)
		}
		return encoded
	}
	id := []byte(memberID([32]byte{1}))
	header := raft.RPCHeader{ProtocolVersion: raftVersion, ID: id, Addr: id}
	entries := []*raft.Log{
		{Index: 3, Term: 5, Type: raft.LogNoop},
		{Index: 4, Term: 5, Type: raft.LogCommand, Data: []byte("command")},
	}

	for name, example := range map[string]any{
		"Append": message{Append: &raft.AppendEntriesRequest{
			RPCHeader: header, Term: 5, PrevLogEntry: 2, PrevLogTerm: 4, Entries: entries, LeaderCommitIndex: 1,
		}},
		"Appended": reply{
			Raft:     encode(raft.AppendEntriesResponse{RPCHeader: header, Term: 5, LastLog: 4, Success: true}),
			Commands: [][]byte{[]byte("command")},
		},
		"Vote":     message{Vote: &raft.RequestVoteRequest{RPCHeader: header, Term: 5, LastLogIndex: 2}},
		"Voted":    reply{Raft: encode(raft.RequestVoteResponse{RPCHeader: header, Term: 5, Granted: true})},
		"PreVote":  message{PreVote: &raft.RequestPreVoteRequest{RPCHeader: header, Term: 5, LastLogTerm: 4}},
		"PreVoted": reply{Raft: encode(raft.RequestPreVoteResponse{RPCHeader: header, Term: 5, Granted: true})},
		"Change":   change{Drop: 1, Entries: []cbor.RawMessage{encode(firstEntry([][32]byte{{1}}))}},
	} {
		want, err := os.ReadFile(filepath.Join("testdata", "v1", name+".hex"))
		if got := hex.EncodeToString(encode(example)); err != nil || got != strings.TrimSpace(string(want)) {
			t.Errorf("%s is now %s (%v)", name, got, err)
		}
	}
}
