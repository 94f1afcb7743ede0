package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"go.uber.org/zap"

	"coffer/internal/durable"
	"coffer/internal/sleep"
	"coffer/vault/internal/friends"
	"coffer/vault/protocol"
)

const gossipEvery = time.Minute

func (n *Node) gossipFile() string { return filepath.Join(n.config.Dir, "gossip") }

// loadGossip loads the vault's membership state and server addresses from disk. A missing file is not an error,
// because a server has none until it joins a vault.
func (n *Node) loadGossip() error {
	content, err := os.ReadFile(n.gossipFile())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("reading %s: %w", n.gossipFile(), err)
	}

	vault := new(friends.Vault)
	if err := vault.UnmarshalBinary(content); err != nil {
		return fmt.Errorf("reading %s: %w", n.gossipFile(), err)
	}
	n.vault.Store(vault)
	n.saved = content
	n.loggedMembers = memberListOf(vault)
	n.savedServers.Store(new(vault.ServerItems()))
	return nil
}

// saveGossip writes the vault's membership state to disk if it has changed. If the write fails, the error is logged
// and returned, and the next gossip exchange tries again. The state in memory stays in effect, so that a full disk
// cannot delay a member's removal.
func (n *Node) saveGossip(v *friends.Vault) error {
	n.saveMu.Lock()
	defer n.saveMu.Unlock()
	n.logMembership(v)

	// Items may arrive between these two calls, in which case the file has more than savedServers claims.
	servers := v.ServerItems()
	content, err := v.MarshalBinary()
	if err != nil {
		return err
	}
	if !bytes.Equal(content, n.saved) {
		if err := durable.WriteFile(n.gossipFile(), content, 0o600); err != nil {
			n.config.Log.Warn("saving the list of friends", zap.Error(err))
			return err
		}
	}

	n.saved = content
	n.savedServers.Store(&servers)
	return nil
}

// storeServers returns nil once the current set of servers is on the disk, so that no restart brings an older one back.
func (n *Node) storeServers(v *friends.Vault) error {
	if saved := n.savedServers.Load(); saved != nil && slices.Equal(*saved, v.ServerItems()) {
		return nil
	}
	return n.saveGossip(v)
}

func (n *Node) admits(owner protocol.PublicKey) bool {
	v := n.vault.Load()
	return v != nil && v.Admits(owner)
}

func (n *Node) wakeUp() {
	select {
	case n.wake <- struct{}{}:
	default:
	}
}

// runGossip periodically exchanges gossip and addresses with the other servers until ctx is done.
func (n *Node) runGossip(ctx context.Context) {
	for {
		wait, pages := n.gossipOnce(ctx)
		select {
		case <-ctx.Done():
			return
		case <-time.After(wait):
		case <-n.wake:
			// New items trigger an early exchange. Since each exchange reads all pages and a hostile friend can keep
			// sending items, pause in proportion to the number of pages.
			sleep.For(ctx, time.Duration(pages)*pollEvery)
		}
	}
}

// gossipOnce exchanges gossip with the other servers. It returns the delay until the next exchange and the size of
// this server's gossip, in pages of [protocol.MaxItems] items.
func (n *Node) gossipOnce(ctx context.Context) (wait time.Duration, pages int) {
	vault := n.vault.Load()
	if vault == nil {
		return gossipEvery, 1
	}

	peers := vault.Pull(ctx, n.caller())
	n.recordVersions(peers)
	_ = n.saveGossip(vault) // it logs the error, and the next round tries again
	vault.Push(ctx, peers, nil, nil)
	pages = 1 + len(vault.Items())/protocol.MaxItems

	// [Node.Status] reports NoInbound after minutes without a call from another server. Keep resetting that timer
	// while this server is not a member or cannot reach any other server itself.
	status := n.Status()
	isMember := status.Owner != ""
	expectsCalls := isMember && len(peers) > 0
	if !expectsCalls {
		n.lastInbound.Store(time.Now().Unix())
	}

	// Without a leader, the addresses of the other servers may be outdated.
	if isMember && !status.HasLeader {
		return gossipEvery / 20, pages
	}
	return gossipEvery, pages
}

// handleGossip handles a gossip request from a client or another server. It merges the request's items and returns one
// page of its own, along with its addresses and status.
func (n *Node) handleGossip(r *http.Request, request *protocol.GossipRequest) (*protocol.GossipResponse, error) {
	vault := n.vault.Load()
	if vault == nil {
		return nil, &protocol.Refusal{Reason: protocol.Unknown}
	}

	from, _ := netip.ParseAddrPort(r.RemoteAddr)
	changed, member := vault.HandleGossip(n.config.Now(), request, n.id, protocol.PeerID(r.TLS), from.Addr())
	if member {
		n.lastInbound.Store(time.Now().Unix())
	}
	if changed {
		_ = n.saveGossip(vault) // it logs the error, and the next round tries again
		n.wakeUp()
	}

	items := vault.Items()
	items = items[min(uint32(len(items)), request.Skip):]
	response := &protocol.GossipResponse{
		Items:     items[:min(len(items), protocol.MaxItems)],
		Addresses: vault.Advertise(n.address(), from.Addr()),
		Status:    n.Status().Status,
	}

	// A caller with the same sum has all items, and need not read the other pages.
	isFirstOfSeveralPages := request.Skip == 0 && len(items) > protocol.MaxItems
	if isFirstOfSeveralPages {
		response.Sum = vault.Sum()
	}

	// A renewal relies on the servers in this response being stored, so check that last.
	if n.storeServers(vault) != nil {
		response.Status.Full = true
	}
	return response, nil
}

func (n *Node) caller() friends.Caller {
	return friends.Caller{Certificate: &n.config.Certificate, Self: n.id, Port: n.port()}
}

func (n *Node) port() uint16 { return n.config.Listener.Addr().(*net.TCPAddr).AddrPort().Port() }

// address returns the configured address, defaulting to the current one on the local network.
func (n *Node) address() string {
	if n.config.Address != "" {
		return n.config.Address
	}

	ip := n.config.Listener.Addr().(*net.TCPAddr).AddrPort().Addr()
	if ip.IsUnspecified() {
		ip = outgoingIP()
	}
	return friends.FormatAddress(ip, n.port())
}

// outgoingIP returns the address from which this machine would reach the internet, or the loopback address.
func outgoingIP() netip.Addr {
	// Dialing UDP only selects a route and sends nothing.
	conn, err := net.Dial("udp", "192.0.2.1:9")
	if err != nil {
		return netip.AddrFrom4([4]byte{127, 0, 0, 1})
	}
	defer conn.Close()
	return conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr()
}
