package service

import (
	"context"
	"sync"
	"time"

	"coffer/daemon"
	"coffer/machine/history"
)

// backups opens backups for the page.
type backups struct {
	repo *repository
	d    *daemon.Daemon

	mu   sync.Mutex
	last opened
}

// opened is the last history that the page has asked for.
type opened struct {
	host string
	seq  uint64 // of the newest event when h was read
	h    *history.History
}

const (
	answerTime = 1500 * time.Millisecond // how long to wait for a target; after that, the page uses this machine's cache
	sameView   = 5 * time.Second         // how long to reuse a history, so that the page waits for a silent target only once
)

// open returns the backups of the machine with the name host, or of this machine if host is "".
func (b *backups) open(ctx context.Context, host string) (*history.History, error) {
	seq := b.d.Status().Seq
	b.mu.Lock()
	last := b.last
	b.mu.Unlock()
	if last.h != nil && last.host == host && last.seq == seq {
		return last.h, nil
	}
	m := b.repo.machine()
	h, err := history.Open(ctx, m, history.From{Host: host, Wait: answerTime})
	if err != nil {
		return nil, explain(err, m.Targets()[0])
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.last = opened{host, seq, h}
	time.AfterFunc(sameView, func() { // it contains keys
		b.mu.Lock()
		defer b.mu.Unlock()
		if b.last.h == h {
			b.last = opened{}
		}
	})
	return h, nil
}
