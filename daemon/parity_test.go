package daemon

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestWhenParityIsWritten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := startFixture(t, t.TempDir(), bothTargets, testFolder("docs"))
		waiting := func(r *fakeRepo) bool {
			synctest.Wait()
			return r.unprotected.Load() > 0
		}
		b.home.unprotected.Store(1)
		b.usb.unprotected.Store(1)

		advance(time.Minute)
		b.disks.plug(usbDisk)
		advance(time.Minute)
		if len(b.home.runs()) == 0 || !waiting(b.home) || waiting(b.usb) {
			t.Error("only the backup to the disk that was just plugged in must write parity")
		}

		advance(parityInterval)
		if waiting(b.home) {
			t.Error("automatic backups have no parity after an hour")
		}
	})
}
