package store

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// A Writer adapts to the connection by limiting its backlog, the data that it has accepted but not uploaded. Because
// the limit is what the connection carries in a few seconds, requests end long before a reverse proxy's timeout, a
// checkpoint has little to wait for, and an interruption wastes little.
const (
	// backlogTime is how long the upload of a full backlog takes.
	backlogTime = 10 * time.Second

	// maxUploadTime is the time after which a large pack is split, because the connection must have become slower.
	// Traefik and nginx allow a minute by default.
	maxUploadTime = 30 * time.Second

	// minPack is the size below which a pack never counts as full, however slow the connection is. A prune merges only
	// much smaller packs, so it does not upload the packs of a slow connection again.
	minPack = 1 << 20

	// probePackSize is the size of the pack that measures an unknown connection.
	probePackSize = 2 << 20

	// slowRate is the speed, in bytes per second, below which each pack is indexed as soon as it has arrived.
	slowRate = 500e3
)

// pacer measures the upload speed of a Store. It is safe for concurrent use.
type pacer struct {
	mu        sync.Mutex
	rate      float64       // bytes per second; 0: unknown
	latency   time.Duration // of the fastest upload of a tiny object; 0: unknown
	delivered int64         // bytes of all completed uploads
	running   int           // uploads in progress

	writers atomic.Int64 // that share the connection
}

// noteLatency records how long the upload of a tiny object took.
func (p *pacer) noteLatency(took time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()

	// Such a request has probably been repeated during an outage.
	if took < maxUploadTime && (p.latency == 0 || took < p.latency) {
		p.latency = took
	}
}

// start notes the start of an upload of size bytes. Call end with its result.
func (p *pacer) start(size int) (end func(stored bool)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	began, before := time.Now(), p.delivered
	p.running++

	return func(stored bool) {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.running--
		if !stored {
			return
		}

		// Uploads share the connection, so count all that have ended meanwhile.
		p.delivered += int64(size)
		took := max(time.Since(began), time.Millisecond)

		// A cloud drive takes seconds for any request, which calls for larger packs rather than smaller ones.
		sending := max(took-p.latency, took/4)
		rate := float64(p.delivered-before) / sending.Seconds()

		// A short upload of little data measures only the latency.
		if size >= minPack || took >= backlogTime {
			p.rate = rate
		}
	}
}

// reset discards the measured speed.
func (p *pacer) reset() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.rate = 0
}

// slow reports whether the connection is known to be slower than slowRate.
func (p *pacer) slow() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.rate > 0 && p.rate < slowRate
}

// limits returns the size of one Writer's full backlog, and the size from which it should upload a pack, in bytes.
func (p *pacer) limits() (backlog, pack int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.rate > 0:
		backlog = int64(p.rate * backlogTime.Seconds())
		pack = backlog / maxUploads
	case p.running > 0:
		// Keep the second pack open until the first has arrived, so that a fast connection gets only one small pack.
		backlog, pack = 2*probePackSize, 2*probePackSize
	default:
		backlog, pack = 2*probePackSize, probePackSize
	}

	n := max(p.writers.Load(), 1)
	return backlog / n, max(pack/n, minPack)
}

// backlog counts the bytes that a Writer has accepted but not uploaded. It is safe for concurrent use.
type backlog struct {
	mu       sync.Mutex
	inFlight int64         // bytes in jobs and in full packs, which leave the backlog without further input
	changed  chan struct{} // closed when inFlight shrinks; nil if nobody waits

	buffered atomic.Int64 // bytes in the open pack
}

// add changes the number of bytes in flight.
func (b *backlog) add(n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.inFlight += int64(n)
	if n < 0 && b.changed != nil {
		close(b.changed)
		b.changed = nil
	}
}

// size returns the number of bytes in the backlog.
func (b *backlog) size() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.inFlight + b.buffered.Load()
}

// reserve waits until the backlog is below limit(), and adds n bytes to it.
func (b *backlog) reserve(ctx context.Context, limit func() int64, n int) error {
	for {
		changed := b.tryReserve(limit(), n)
		if changed == nil {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// tryReserve adds n bytes and returns nil if there is room. Otherwise, it returns a channel to wait for. There is
// always room if nothing is in flight, because waiting would then never end.
func (b *backlog) tryReserve(limit int64, n int) <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.inFlight == 0 || b.inFlight+b.buffered.Load() < limit {
		b.inFlight += int64(n)
		return nil
	}
	if b.changed == nil {
		b.changed = make(chan struct{})
	}
	return b.changed
}
