package proxy

import (
	"testing"
	"time"
)

func TestIdleGatewayChecksLessOften(t *testing.T) {
	var i idleness
	now := time.Now()
	checksIn := func(minutes int) (checks int) {
		for range minutes {
			now = now.Add(time.Minute)
			if i.startCheck(now) {
				checks++
			}
		}
		return checks
	}

	i.noteUse(now)
	if n := checksIn(24 * 60); n < 288 || n > 320 {
		t.Errorf("%d checks in an idle day", n)
	}
	i.noteUse(now)
	if n := checksIn(20); n != 20 {
		t.Errorf("%d checks in the 20 minutes after a request", n)
	}
}
