package node

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"coffer/raftstore"
	"coffer/vault/friends"
	"coffer/vault/protocol"
)

// daily is the log of one day and one set of servers. So a full, forked or blocked log lasts a day at most, and the
// servers need no agreement to change the members.
type daily struct {
	*raftstore.Log
	ready chan struct{} // closed when the log contains the guesses that this server has counted before
}

// LogID returns the id and the members of the present log. There are no members if the servers of most friends are
// unknown, because the others must not order guesses alone.
func LogID(v *friends.Vault, now time.Time) (id [32]byte, members []protocol.ServerID) {
	for _, m := range v.Members() {
		members = append(members, m.Server)
	}
	list := v.List()
	if 2*len(members) <= len(list.Friends) {
		return id, nil
	}
	slices.SortFunc(members, func(a, b protocol.ServerID) int { return slices.Compare(a[:], b[:]) })
	return sha256.Sum256(protocol.Encode([]any{"coffer vault log", list.Vault, now.Unix() / (24 * 60 * 60), members})), members
}

// logID is like [LogID], but returns zero if this server is no member.
func (n *Node) logID() (id [32]byte, members []protocol.ServerID) {
	if v := n.vault.Load(); v != nil {
		if id, members = LogID(v, n.c.Now()); slices.Contains(members, n.id) {
			return id, members
		}
	}
	return [32]byte{}, nil
}

const (
	look       = 100 * time.Millisecond // how often the server looks whether the log has changed
	retryAfter = 10 * time.Second
)

// takePart runs the present log until there is another one, or it has no room.
func (n *Node) takePart(ctx context.Context) (err error) {
	id, members := n.logID()
	ended := func() bool { return false }
	n.trouble.Store(nil)
	if members != nil {
		log, problem := n.startLog(id, members)
		if problem != nil {
			n.trouble.Store(&problem)
			n.c.Log.Error("this server orders no guesses", zap.Error(problem))
			retry := time.Now().Add(retryAfter)
			ended = func() bool { return time.Now().After(retry) }
		} else {
			l := &daily{log, make(chan struct{})}
			n.log.Store(l)
			var adding errgroup.Group
			adding.Go(func() error { return n.addAgain(ctx, l) })
			ended = func() bool { return log.Err() != nil }
			defer func() {
				n.log.Store(nil)
				if err = log.Err(); errors.Is(err, errDiskFull) || errors.Is(err, errLogFull) {
					err = nil
				}
				err = cmp.Or(err, log.Close()) // files that remain open take up space until the process ends
				adding.Wait()
			}()
		}
	}
	for sleep(ctx, look) && !ended() {
		if now, _ := n.logID(); now != id {
			break
		}
	}
	return nil
}

// startLog deletes all other logs first, because a hostile member may have filled them.
func (n *Node) startLog(id [32]byte, members []protocol.ServerID) (*raftstore.Log, error) {
	dir, name := filepath.Join(n.c.Dir, "log"), hex.EncodeToString(id[:8])
	old, _ := os.ReadDir(dir)
	for _, log := range old {
		if log.Name() == name {
			continue
		}
		if err := os.RemoveAll(filepath.Join(dir, log.Name())); err != nil {
			return nil, err
		}
	}
	return raftstore.Start(raftstore.Config{
		Dir: filepath.Join(dir, name), Group: id, Members: members, Address: n.addressOf, Certificate: n.c.Certificate,
		Apply: n.apply, Room: n.room, Share: n.share(), Heartbeat: n.c.Heartbeat, Log: n.c.Log,
	})
}

func (n *Node) addressOf(id protocol.ServerID) string {
	for _, m := range n.vault.Load().Members() {
		if m.Server == id {
			host, _ := protocol.HostPort(m.Address)
			return host
		}
	}
	return ""
}

// addAgain adds the counted guesses to a new log, so that the other servers count those that they lack.
func (n *Node) addAgain(ctx context.Context, l *daily) error {
	var all errgroup.Group
	all.SetLimit(64)
	for _, id := range n.ledger.Guessed() {
		all.Go(func() error {
			p, err := n.ledger.Parts(id, protocol.KindRecord, protocol.KindCard, protocol.KindRound)
			if err != nil {
				n.fail(err)
				return err
			}
			return l.Propose(ctx, protocol.Encode(p))
		})
	}
	err := all.Wait()
	if err == nil {
		close(l.ready)
	}
	return err
}

// order adds an entry to the log, and returns when this server has applied it, or ctx is done.
func (n *Node) order(ctx context.Context, entry []byte) {
	for {
		if l := n.log.Load(); l != nil {
			select {
			case <-l.ready:
				if l.Propose(ctx, entry) == nil {
					return
				}
			case <-l.Done():
			case <-ctx.Done():
			}
		}
		if !sleep(ctx, look) { // the next log may begin
			return
		}
	}
}

// apply ignores entries that are malformed, or would begin a box that nobody has admitted. Entries are short, and the
// ledger verifies their fields, so their encoding does not matter.
func (n *Node) apply(entries []raftstore.Entry) error {
	var all []*protocol.Puts
	for _, e := range entries {
		p := new(protocol.Puts)
		if protocol.DecodeOwn(e.Data, p) == nil && (n.ledger.Knows(p.Owner.BoxID()) || n.admits(p.Owner)) {
			all = append(all, p)
		}
	}
	return n.ledger.Apply(all)
}

// passOn adds new parts of boxes to the log, for servers that the owner does not reach. If this fails, the owner's
// hourly check sends them.
func (n *Node) passOn(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case entry := <-n.orders:
			limited, cancel := context.WithTimeout(ctx, time.Minute)
			n.order(limited, entry)
			cancel()
		}
	}
}

// A server whose disk is nearly full only answers reads and accepts news. So the friends can remove a hostile member
// that fills the log. This also deletes the log.
const (
	reserve = 64 << 20 // free space on the disk that commands must not use
	maxLog  = 1 << 30  // so that a hostile member cannot fill a large disk
)

var (
	errDiskFull = errors.New("the disk is full")
	errLogFull  = errors.New("another server has filled the log")
)

// share returns how many bytes of commands the leader accepts from each member in a day. Honest members need less.
func (n *Node) share() int { return 8<<20 + n.ledger.Boxes()*100<<10 }

// room returns an error if the log must not grow.
func (n *Node) room(log int64) error {
	if n.diskIsFull() {
		return errDiskFull
	}
	if log > maxLog {
		return errLogFull
	}
	return nil
}

func (n *Node) diskIsFull() bool {
	var disk unix.Statfs_t
	return unix.Statfs(n.c.Dir, &disk) == nil && int64(disk.Bavail)*int64(disk.Bsize) < reserve
}
