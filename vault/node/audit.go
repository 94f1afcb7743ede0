package node

import (
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"coffer/vault/internal/friends"
	"coffer/vault/internal/ledger"
	"coffer/vault/protocol"
)

// A server may belong to a friend, so its log contains no secret, no person's name and no client's address.

// maxRepeats is how often a server logs the same message in an hour, unless the message is about an account's guesses.
const maxRepeats = 20

// throttle returns a logger that drops a message after maxRepeats. Anyone can provoke some errors, such as those of a
// failing disk, and Raft reports a dead member every second.
func throttle(log *zap.Logger) *zap.Logger {
	return log.WithOptions(zap.WrapCore(func(core zapcore.Core) zapcore.Core {
		return zapcore.NewSamplerWithOptions(core, time.Hour, maxRepeats, 0)
	}))
}

// recordEvent logs and counts an event of the ledger.
func (n *Node) recordEvent(e ledger.Event) {
	account := zap.Stringer("account", e.Account)
	switch e.Kind {
	case ledger.GuessCounted:
		n.accountLog.Info("guess counted", account, zap.Int("guesses", e.Guesses))
	case ledger.Locked:
		n.lockouts.Inc()
		n.accountLog.Warn("account locked", account)
	case ledger.KeyDestroyed:
		n.accountLog.Warn("key destroyed", account)
	case ledger.Reset:
		n.accountLog.Info("count reset", account, zap.Int("cleared", e.Guesses))
	case ledger.CardReplaced:
		n.accountLog.Info("card replaced", account, zap.Int("cleared", e.Guesses))
	}
}

// memberList is what the log says about a membership.
type memberList struct {
	number  uint64
	friends int
	servers []string
}

func memberListOf(v *friends.Vault) memberList {
	count, servers := v.Servers()
	list := memberList{number: v.Membership().Number, friends: count}
	for _, id := range servers {
		list.servers = append(list.servers, shortID(id))
	}
	return list
}

// shortID identifies a server in the log.
func shortID(id protocol.ServerID) string { return fmt.Sprintf("%x", id[:8]) }

// logMembership logs the membership if it or one of its servers has changed. The caller must hold n.saveMu.
func (n *Node) logMembership(v *friends.Vault) {
	list := memberListOf(v)
	if list.number == n.loggedMembers.number && slices.Equal(list.servers, n.loggedMembers.servers) {
		return
	}

	n.loggedMembers = list
	n.config.Log.Info("membership changed", zap.Uint64("version", list.number), zap.Int("members", list.friends),
		zap.Strings("servers", list.servers), zap.Bool("uses_this_server", slices.Contains(list.servers, shortID(n.id))))
}

// refusePairing logs why a request with the right pairing code has failed, and returns the refusal.
func (n *Node) refusePairing(reason string) error {
	n.config.Log.Warn("pairing refused", zap.String("reason", reason))
	return &protocol.Refusal{Reason: protocol.Malformed}
}
