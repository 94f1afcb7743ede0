package report

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestSpeedIgnoresResumedPart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const resumed, speed = 1 << 30, 1000
		start := time.Now()
		progress := func() Progress {
			if time.Since(start) < time.Second {
				return Progress{}
			}
			sent := speed * time.Since(start).Milliseconds() / 1000
			return Progress{Bytes: resumed + sent, Uploaded: sent}
		}

		var last Progress
		stop := PollProgress(func(p Progress) { last = p }, progress)
		time.Sleep(10*time.Second + interval/2)
		stop()
		if last.Speed < speed*9/10 || last.Speed > speed {
			t.Errorf("the speed is %d, want about %d", last.Speed, speed)
		}
	})
}
