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
	"time"

	"go.uber.org/zap"

	"coffer/internal/durable"
	"coffer/vault/internal/friends"
	"coffer/vault/protocol"
)

const gossipEvery = time.Minute

func (n *Node) gossipFile() string { return filepath.Join(n.config.Dir, "gossip") }

func (n *Node) load() error {
	b, err := os.ReadFile(n.gossipFile())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	v := new(friends.Vault)
	if err == nil {
		err = v.UnmarshalBinary(b)
	}
	if err != nil {
		return fmt.Errorf("reading %s: %w", n.gossipFile(), err)
	}
	n.vault.Store(v)
	return nil
}

// save writes the gossip if they have changed. They are in force even if it fails, so that a full disk cannot delay the
// removal of a friend. The next exchange tries again.
func (n *Node) save(v *friends.Vault) error {
	n.saving.Lock()
	defer n.saving.Unlock()
	b, _ := v.MarshalBinary()
	if old, err := os.ReadFile(n.gossipFile()); err == nil && bytes.Equal(old, b) {
		return nil
	}
	err := durable.WriteFile(n.gossipFile(), b, 0o600)
	if err != nil {
		n.config.Log.Warn("saving the list of friends", zap.Error(err))
	}
	return err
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

// runGossip gets gossip and addresses from the other servers, and sends them what they lack, until ctx is done.
func (n *Node) runGossip(ctx context.Context) {
	for {
		wait, pages := gossipEvery, 1
		if v := n.vault.Load(); v != nil {
			peers := v.Pull(ctx, friends.Caller{Certificate: &n.config.Certificate, Self: n.id, Port: n.port()})
			n.save(v)
			v.Push(ctx, peers, nil, nil)
			pages += len(v.Items()) / protocol.MaxItems
			s := n.Status()
			if len(peers) == 0 || s.Owner == "" {
				n.lastCalled.Store(time.Now().Unix())
			}
			if s.Owner != "" && !s.Leader {
				wait /= 20
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(wait):
		case <-n.wake:
			sleep(ctx, time.Duration(pages)*pollEvery) // an exchange reads all pages, and a hostile friend can send gossip without end
		}
	}
}

// gossip answers laptops and other servers.
func (n *Node) gossip(r *http.Request, t *protocol.GossipRequest) (*protocol.GossipAnswer, error) {
	v := n.vault.Load()
	if v == nil {
		return nil, &protocol.Refusal{Reason: protocol.Unknown}
	}
	from, _ := netip.ParseAddrPort(r.RemoteAddr)
	changed, member := v.HandleGossip(n.config.Now(), t, n.id, protocol.PeerID(r.TLS), from.Addr())
	if member {
		n.lastCalled.Store(time.Now().Unix())
	}
	if changed {
		n.save(v)
		n.wakeUp()
	}
	items := v.Items()
	items = items[min(uint32(len(items)), t.Skip):]
	gossip := &protocol.GossipAnswer{Addresses: v.Addresses(n.address()), Status: n.Status().Status}
	if gossip.Items = items[:min(len(items), protocol.MaxItems)]; t.Skip == 0 && len(items) > protocol.MaxItems {
		gossip.Sum = v.Sum()
	}
	return gossip, nil
}

func (n *Node) port() uint16 { return n.config.Listener.Addr().(*net.TCPAddr).AddrPort().Port() }

// address returns the address in the settings, or the present one in the home network.
func (n *Node) address() string {
	if n.config.Address != "" {
		return n.config.Address
	}
	ip := n.config.Listener.Addr().(*net.TCPAddr).AddrPort().Addr()
	if ip.IsUnspecified() {
		ip = netip.AddrFrom4([4]byte{127, 0, 0, 1})
		if conn, err := net.Dial("udp", "192.0.2.1:9"); err == nil { // sends nothing; the system only chooses a route
			ip = conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr()
			conn.Close()
		}
	}
	return friends.FormatAddress(ip, n.port())
}
