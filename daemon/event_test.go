package daemon

import (
	"fmt"
	"sync"
	"testing"

	"go.uber.org/zap"
)

// TestActivityOrder: the activity list has the order in which subscribers got the events, also after a restart.
func TestActivityOrder(t *testing.T) {
	dir := t.TempDir()
	b := loadBus(dir, zap.NewNop())
	events := b.subscribe(t.Context())
	var all sync.WaitGroup
	for i := range 8 {
		all.Go(func() {
			for k := range subscriberBuffer / 16 {
				b.publish(Event{Kind: Restored, Result: fmt.Sprint(i, " ", k)})
			}
		})
	}
	all.Wait()
	read := loadBus(dir, zap.NewNop())
	if len(read.events) != subscriberBuffer/2 {
		t.Fatalf("%d events in the file, want %d", len(read.events), subscriberBuffer/2)
	}
	for i, e := range read.events {
		if heard := <-events; heard.Result != e.Result || b.events[i].Result != e.Result {
			t.Fatalf("event %d is %q in the file, %q in memory, and %q for a subscriber", i, e.Result, b.events[i].Result, heard.Result)
		}
	}
}

// TestSlowSubscriber: a subscriber that does not read misses events, and does not delay others.
func TestSlowSubscriber(t *testing.T) {
	b := loadBus(t.TempDir(), zap.NewNop())
	slow, other := b.subscribe(t.Context()), b.subscribe(t.Context())
	for range 2 * subscriberBuffer {
		b.publish(Event{Kind: Progress})
		<-other
	}
	if len(slow) != subscriberBuffer {
		t.Errorf("%d events wait, want %d", len(slow), subscriberBuffer)
	}
}
