// Package raftstore provides a replicated log based on hashicorp/raft, so that all members of a group apply the same
// commands in the same order. It neither interprets nor authorizes commands.
//
// A [Log] is meant to be short-lived. Its membership is fixed and it keeps every command, up to [MaxSize], so it
// needs no snapshots; to continue, close it and start another. Incoming messages are validated (see validate.go), so that
// a hostile member can block a log but cannot harm the other members.
package raftstore

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"
)

// Config describes a log and this member of its group. Fields are required unless their comment gives a default.
type Config struct {
	Path        string     // the file of the log; its folder must exist
	Group       [32]byte   // identifies the log; members speak only with members of the same log
	Members     [][32]byte // SHA-256 hashes of the SubjectPublicKeyInfo of their certificates; the same on all members
	Certificate tls.Certificate

	// Address returns the host:port at which a member is currently expected.
	Address func(member [32]byte) string

	// Apply handles committed commands, replaying from the first one after every start. An error stops the log.
	Apply func(commands [][]byte) error

	// CheckSpace is called before each write to check for space. An error stops the log and is reported by [Log.Err].
	CheckSpace func() error

	Heartbeat time.Duration // how long a member waits for the leader before an election; 0: 3 s

	// Log receives Raft's warnings and errors. It should limit their rate, because they repeat while a member is down.
	Log *zap.Logger
}

const (
	// MaxCommand is the size of the longest command in bytes.
	MaxCommand = 8 << 10
	// MaxSize is the size of the largest log in bytes.
	MaxSize = 128 << 20

	maxEntries = 64 // in one message
)

var (
	// ErrClosed is what [Log.Err] returns after [Log.Close].
	ErrClosed = errors.New("the log is closed")
	// ErrFull is what [Log.Err] returns when the log has reached [MaxSize].
	ErrFull = errors.New("the log is full")
)

// Log is a running member of a group. It is safe for concurrent use.
type Log struct {
	config    Config
	store     *store
	transport *transport
	raft      *raft.Raft
	started   chan struct{} // closed when raft is set

	mu      sync.Mutex
	waiting map[string]*proposal // by command

	ctx    context.Context // done when the log ends; its cause says why
	cancel context.CancelCauseFunc
}

// memberID returns the raft server ID for the SHA-256 fingerprint of a member's TLS key.
func memberID(fingerprint [32]byte) raft.ServerID {
	return raft.ServerID(hex.EncodeToString(fingerprint[:]))
}

// Start opens or creates the log and joins the group. The caller must route other members' requests to
// [Log.ServeHTTP].
func Start(config Config) (*Log, error) {
	config.Heartbeat = cmp.Or(config.Heartbeat, 3*time.Second)
	l := &Log{config: config, waiting: make(map[string]*proposal), started: make(chan struct{})}
	l.ctx, l.cancel = context.WithCancelCause(context.Background())

	var err error
	l.store, err = openStore(l)
	if err != nil {
		return nil, fmt.Errorf("opening the log: %w", err)
	}
	if err := l.startRaft(); err != nil {
		return nil, fmt.Errorf("starting the log: %w", errors.Join(err, l.store.file.Close()))
	}

	close(l.started)
	return l, nil
}

// startRaft starts the raft library, first bootstrapping an empty log with the list of members.
func (l *Log) startRaft() (err error) {
	config := l.raftConfig()
	l.transport = newTransport(l, config.LocalID)
	if len(l.store.entries) == 0 {
		if err := l.store.StoreLog(firstEntry(l.config.Members)); err != nil {
			return err
		}
	}

	l.raft, err = raft.NewRaft(config, fsm{l}, l.store, l.store, raft.NewDiscardSnapshotStore(), l.transport)
	return err
}

// raftVersion pins the raft protocol version used under [Path], because a later library might default to one that
// older members reject.
const raftVersion = 3

func (l *Log) raftConfig() *raft.Config {
	config := raft.DefaultConfig()
	config.ProtocolVersion = raftVersion
	config.LocalID = memberID(sha256.Sum256(l.config.Certificate.Leaf.RawSubjectPublicKeyInfo))
	config.HeartbeatTimeout = l.config.Heartbeat
	config.ElectionTimeout = l.config.Heartbeat
	config.LeaderLeaseTimeout = l.config.Heartbeat
	config.MaxAppendEntries = maxEntries
	config.BatchApplyCh = true
	config.NoLegacyTelemetry = true
	config.Logger = newRaftLogger(l.config.Log)

	// An idle leader asks the others for commands this often.
	config.CommitTimeout = 50 * time.Millisecond

	// The log never has a snapshot.
	config.SnapshotThreshold = 1 << 62
	config.NoSnapshotRestoreOnStart = true

	return config
}

// firstEntry returns the configuration entry with which every member's log starts.
func firstEntry(members [][32]byte) *raft.Log {
	var group raft.Configuration
	for _, key := range members {
		id := memberID(key)
		group.Servers = append(group.Servers, raft.Server{ID: id, Address: raft.ServerAddress(id)})
	}
	return &raft.Log{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(group)}
}

// Done returns a channel that is closed when the log has ended, by [Log.Close] or by an error.
func (l *Log) Done() <-chan struct{} { return l.ctx.Done() }

// Err returns why the log has ended, or nil.
func (l *Log) Err() error { return context.Cause(l.ctx) }

// Close stops this member. The group continues without it. Close does not wait for a disk that hangs.
func (l *Log) Close() error {
	l.cancel(ErrClosed)
	done := make(chan error, 1)
	go func() { done <- errors.Join(l.raft.Shutdown().Error(), l.store.file.Close()) }()

	select {
	case err := <-done:
		return err
	case <-time.After(writeTimeout):
		return fmt.Errorf("closing the log: timed out after %v", writeTimeout)
	}
}

// Status describes the state of this member.
type Status struct {
	HasLeader bool // it knows a leader
	IsLeader  bool
	Applied   uint64 // last entry that was applied here
	Size      int    // in bytes; see [MaxSize]
}

// Status returns the state of this member.
func (l *Log) Status() Status {
	_, leader := l.raft.LeaderWithID()
	return Status{
		HasLeader: leader != "",
		IsLeader:  l.raft.State() == raft.Leader,
		Applied:   l.raft.AppliedIndex(),
		Size:      l.store.usedBytes(),
	}
}

// fsm hands committed commands to Config.Apply.
type fsm struct{ log *Log }

// ApplyBatch implements [raft.BatchingFSM].
func (f fsm) ApplyBatch(entries []*raft.Log) []any {
	// Raft may call us before Start has set Log.raft, which apply uses.
	<-f.log.started

	// Leave out the entries of raft itself, and the empty entries from [Log.apply].
	var commands [][]byte
	for _, e := range entries {
		if e.Type == raft.LogCommand && len(e.Data) > 0 {
			commands = append(commands, e.Data)
		}
	}

	if len(commands) > 0 && f.log.Err() == nil {
		f.log.apply(commands, entries[len(entries)-1].Index)
	}
	return make([]any, len(entries))
}

func (f fsm) Apply(e *raft.Log) any             { return f.ApplyBatch([]*raft.Log{e})[0] }
func (fsm) Snapshot() (raft.FSMSnapshot, error) { return nil, errors.ErrUnsupported }
func (fsm) Restore(io.ReadCloser) error         { return errors.ErrUnsupported }
