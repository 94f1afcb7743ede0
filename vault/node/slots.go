package node

import (
	"context"
	"hash/maphash"
	"net/http"
	"sync"

	"coffer/internal/serve"
)

// How many requests the server works on at once. Other requests wait until their connections end.
const (
	maxRequests        = 64
	maxNetworkRequests = 8 // from one IPv4 address or IPv6 network
)

// slots limits the requests that the server works on. A request first waits for a slot of its network. So a flood from
// one address delays mostly its own requests.
type slots struct {
	all      chan struct{}
	networks [1024]chan struct{} // by hash, so that strangers cannot make the table grow
	seed     maphash.Seed
}

func newSlots() *slots {
	s := &slots{all: make(chan struct{}, maxRequests), seed: maphash.MakeSeed()}
	for i := range s.networks {
		s.networks[i] = make(chan struct{}, maxNetworkRequests)
	}
	return s
}

// freeKey is the key of the function that frees a slot, in the context of a request.
type freeKey struct{}

// take waits for a slot, and returns a copy of r for [freeSlot]. It fails when the context of r is done.
func (s *slots) take(r *http.Request) (*http.Request, error) {
	ctx := r.Context()
	network := s.networks[maphash.Comparable(s.seed, serve.Network(r))%uint64(len(s.networks))]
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

// freeSlot frees the slot of a request that [slots.take] has returned. A second call does nothing.
func freeSlot(r *http.Request) { r.Context().Value(freeKey{}).(func())() }
