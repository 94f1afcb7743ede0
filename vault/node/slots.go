package node

import (
	"context"
	"hash/maphash"
	"net/http"
	"sync"

	"coffer/internal/serve"
)

// Limits on concurrent requests. Excess requests wait for as long as their connections stay open.
const (
	maxRequests        = 64
	maxNetworkRequests = 8 // from one IPv4 address or IPv6 network
)

// slots limits the number of concurrent requests. A request takes a per-network slot before a global one, so that a
// flood from one address mostly delays its own requests.
type slots struct {
	all      chan struct{}
	networks *networkSlots
}

func newSlots() *slots {
	return &slots{all: make(chan struct{}, maxRequests), networks: newNetworkSlots()}
}

// networkSlots holds a semaphore of maxNetworkRequests for each client network.
type networkSlots struct {
	table [1024]chan struct{} // by hash, so that strangers cannot make it grow
	seed  maphash.Seed
}

func newNetworkSlots() *networkSlots {
	s := &networkSlots{seed: maphash.MakeSeed()}
	for i := range s.table {
		s.table[i] = make(chan struct{}, maxNetworkRequests)
	}
	return s
}

// of returns the semaphore for the sender of r.
func (s *networkSlots) of(r *http.Request) chan struct{} {
	return s.table[maphash.Comparable(s.seed, serve.Network(r))%uint64(len(s.table))]
}

// freeKey is the context key for the function that releases a request's slot.
type freeKey struct{}

// take waits until the per-network and global concurrency limits allow r to proceed, or fails when r's context is
// done. It returns a copy of r, which the caller must pass to [freeSlot] to release the slot.
func (s *slots) take(r *http.Request) (*http.Request, error) {
	ctx := r.Context()
	network := s.networks.of(r)
	select {
	case network <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}

	select {
	case s.all <- struct{}{}:
	case <-ctx.Done():
		<-network
		return nil, ctx.Err()
	}

	free := sync.OnceFunc(func() {
		<-s.all
		<-network
	})
	return r.WithContext(context.WithValue(ctx, freeKey{}, free)), nil
}

// freeSlot releases the concurrency slot held by r, which must have come from [slots.take]. A second call does
// nothing.
func freeSlot(r *http.Request) { r.Context().Value(freeKey{}).(func())() }
