// Package raftstore orders commands with Raft, so that all members of a group apply the same commands in the same
// order. It does not interpret or authorise commands.
//
// The members of a [Log] never change. To change them, end the log, and start another one with the new members. The log
// keeps all commands, so a member that was offline can read what it has missed. Members may be hostile: gate.go lists
// what they cannot do.
package raftstore

import (
	"context"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"go.uber.org/zap"
)

// memberID returns raft's name for the member with this key.
func memberID(key [32]byte) raft.ServerID { return raft.ServerID(hex.EncodeToString(key[:])) }

// Config describes a log and this member of its group. Fields are required unless their comment gives a default.
type Config struct {
	Dir         string
	Group       [32]byte   // identifies the log; members speak only with members of the same log
	Members     [][32]byte // SHA-256 hashes of the SubjectPublicKeyInfo of their TLS certificates; the same on all members
	Certificate tls.Certificate

	// Address returns the host:port at which a member may be now.
	Address func(member [32]byte) string

	// Apply handles committed commands. After each start, it begins with the first one again. An error stops the log.
	Apply func([]Entry) error

	// Room is called with the size of the log on the disk, in bytes. If it returns an error, the log stops with this
	// error. If Room is nil, the log may always grow.
	Room func(size int64) error

	// Share limits the commands that each other member may pass on to this leader, in bytes: this many at once,
	// and the same again each day. 0: 8 MiB.
	Share int

	Heartbeat time.Duration // how long a member waits for the leader before an election; 0: 3 s
	Log       *zap.Logger   // nil: nothing is logged

	// For tests.
	fs       vfs.FS                      // instead of the disk
	order    func(*Log, *peer, net.Conn) // instead of [Log.order]
	patience time.Duration               // instead of leaderTime
	hang     time.Duration               // instead of hangTime
}

// stallAfter is how long a leader's disk may hang before the leader stops leading.
func (c *Config) stallAfter() time.Duration { return c.Heartbeat * 2 / 3 }

// Entry is a committed command.
type Entry struct {
	Index uint64
	Data  []byte
}

// MaxCommand is the size of the longest command in bytes.
const MaxCommand = 8 << 10

// Log is a running member of a group. It is safe for concurrent use.
type Log struct {
	c         Config
	store     *store
	transport *transport
	raft      *raft.Raft
	waiting   waiting
	applied   atomic.Uint64 // last entry that Config.Apply has handled
	applying  atomic.Bool   // Config.Apply is running

	ctx    context.Context // done when the log ends; its cause says why
	cancel context.CancelCauseFunc
	wg     sync.WaitGroup
}

// ErrClosed is what [Log.Err] returns after [Log.Close].
var ErrClosed = errors.New("the log is closed")

// Start opens or creates the log in c.Dir and takes part in the group. Give it the connections of other members with
// [Log.Serve].
func Start(c Config) (*Log, error) {
	if c.Heartbeat == 0 {
		c.Heartbeat = 3 * time.Second
	}
	if c.Log == nil {
		c.Log = zap.NewNop()
	}
	if c.fs == nil {
		c.fs = vfs.Default
	}
	if c.order == nil {
		c.order = (*Log).order
	}
	if c.patience == 0 {
		c.patience = leaderTime
	}
	if c.hang == 0 {
		c.hang = hangTime
	}
	if c.Share == 0 {
		c.Share = 8 << 20
	}
	if c.Room == nil {
		c.Room = func(int64) error { return nil }
	}
	l := &Log{c: c, waiting: waiting{commands: make(map[[32]byte][]chan struct{}), begun: make(map[[32]byte]time.Time)}}
	l.ctx, l.cancel = context.WithCancelCause(context.Background())
	if err := l.start(); err != nil {
		l.cancel(err)
		return nil, fmt.Errorf("starting the log: %w", err)
	}
	l.wg.Go(l.watchDisk)
	return l, nil
}

func (l *Log) start() (err error) {
	if l.store, err = openStore(l.c.fs, filepath.Join(l.c.Dir, "log"), l.c.Room, l.c.Log, l.cancel); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			l.store.Close()
		}
	}()
	conf := raft.DefaultConfig()
	conf.HeartbeatTimeout, conf.ElectionTimeout, conf.LeaderLeaseTimeout = l.c.Heartbeat, l.c.Heartbeat, l.c.Heartbeat
	conf.CommitTimeout = 10 * time.Millisecond // after this time, followers learn which entries are committed
	conf.MaxAppendEntries = maxEntries
	conf.BatchApplyCh = true
	conf.SnapshotThreshold = 1 << 62 // never
	conf.NoSnapshotRestoreOnStart = true
	conf.NoLegacyTelemetry = true
	conf.Logger = hclog.New(&hclog.LoggerOptions{Output: zap.NewStdLog(l.c.Log.Named("raft")).Writer(), Level: hclog.Warn, DisableTime: true})

	var group raft.Configuration
	for _, m := range l.c.Members {
		group.Servers = append(group.Servers, raft.Server{ID: memberID(m), Address: raft.ServerAddress(memberID(m))})
	}
	snapshots := raft.NewDiscardSnapshotStore() // never used, because the log keeps all entries
	own, err := ownKey(l.c.Certificate)
	if err != nil {
		return err
	}
	conf.LocalID = memberID(own)
	g := &gate{most: (len(l.c.Members) - 1) / 2}
	l.store.applied = g.lastApplied
	if l.transport, err = newTransport(l, own, g, conf.Logger); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			l.transport.Close()
		}
	}()
	if last, _ := l.store.LastIndex(); last == 0 {
		if err := raft.BootstrapCluster(conf, l.store, l.store, snapshots, l.transport, group); err != nil {
			return err
		}
	}
	cached, err := raft.NewLogCache(512, l.store)
	if err != nil {
		return err
	}
	if l.raft, err = raft.NewRaft(conf, &consumer{l: l}, cached, l.store, snapshots, l.transport); err != nil {
		return err
	}
	g.raft.Store(l.raft)
	return nil
}

// hangTime is how long a write may take before the member stops.
const hangTime = 10 * time.Second

// watchDisk stops a member whose disk hangs.
func (l *Log) watchDisk() {
	tick := time.NewTicker(l.c.stallAfter() / 4)
	defer tick.Stop()
	for {
		select {
		case <-l.ctx.Done():
			return
		case <-tick.C:
		}
		if d := l.store.writes.longest(); d > l.c.hang {
			l.cancel(fmt.Errorf("the disk has not finished a write for %v", d.Round(time.Second)))
		}
	}
}

// Done returns a channel that is closed when the log has ended, by [Log.Close] or by an error.
func (l *Log) Done() <-chan struct{} { return l.ctx.Done() }

// Err returns why the log has ended, or nil.
func (l *Log) Err() error { return context.Cause(l.ctx) }

// Close stops this member. The group continues without it. Close does not wait for a disk that has failed. After an
// error, files of the log may remain open.
func (l *Log) Close() error {
	l.cancel(ErrClosed)
	done := make(chan error, 1)
	go func() {
		err := l.raft.Shutdown().Error()
		l.transport.Close()
		l.wg.Wait()
		done <- errors.Join(err, l.store.Close())
	}()
	select {
	case err := <-done:
		return err
	case <-time.After(10 * time.Second):
		return errors.New("closing the log: it did not end in 10 seconds")
	}
}

// Status says how this member is doing.
type Status struct {
	Leader  [32]byte // key of the leader; zero: none is known
	Leading bool
	Term    uint64
	Last    uint64 // last entry in this member's log
	Applied uint64 // last entry that was applied here
}

// Status returns the state of this member.
func (l *Log) Status() Status {
	s := Status{
		Leading: l.raft.State() == raft.Leader,
		Term:    l.raft.CurrentTerm(),
		Last:    l.raft.LastIndex(),
		Applied: l.raft.AppliedIndex(),
	}
	_, id := l.raft.LeaderWithID()
	hex.Decode(s.Leader[:], []byte(id))
	return s
}

// errSnapshot refuses snapshots. The log keeps all entries, so raft never needs a snapshot.
var errSnapshot = errors.New("this log has no snapshots")

// consumer hands committed commands to Config.Apply.
type consumer struct{ l *Log }

// ApplyBatch implements [raft.BatchingFSM].
func (c *consumer) ApplyBatch(logs []*raft.Log) []any {
	var entries []Entry
	for _, e := range logs {
		if e.Type == raft.LogCommand {
			entries = append(entries, Entry{e.Index, e.Data})
		}
	}
	results := make([]any, len(logs))
	if len(entries) == 0 || c.l.ctx.Err() != nil {
		return results
	}
	c.l.applying.Store(true)
	defer c.l.applying.Store(false)
	if err := c.l.c.Apply(entries); err != nil {
		c.l.cancel(fmt.Errorf("applying entry %d: %w", entries[0].Index, err))
		return results
	}
	c.l.applied.Store(entries[len(entries)-1].Index)
	c.l.waiting.applied(entries)
	return results
}

func (c *consumer) Apply(e *raft.Log) any             { return c.ApplyBatch([]*raft.Log{e})[0] }
func (*consumer) Snapshot() (raft.FSMSnapshot, error) { return nil, errSnapshot }
func (*consumer) Restore(io.ReadCloser) error         { return errSnapshot }
