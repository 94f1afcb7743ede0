package appbackup

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"coffer/test/need"
)

// The app discards its data at a logout, and calls Resume nevertheless.
func TestEmptyExportKeepsLastFullBackup(t *testing.T) {
	need.Slow(t)
	withFakeClock(t, func(t *testing.T) {
		ctx, drive := t.Context(), newCloud()
		p, key := firstPhone(t, drive, nil)
		full := randomText(10_000)
		nights := func(n int, chat string) {
			for range n {
				time.Sleep(4 * day)
				must(t, p.backUpChat(chat))
			}
		}
		nights(1, full)

		time.Sleep(time.Minute)
		logout := time.Now()
		must(t, p.TurnOff(ctx))
		must(t, os.Remove(filepath.Join(p.config.Files, "photo")))
		must(t, p.UnlockWithKey(ctx, key))
		must(t, p.Resume(ctx))
		time.Sleep(time.Minute)
		must(t, p.backUpChat(""))
		nights(12, "")

		next, err := restoredBefore(t, drive, key, logout)
		must(t, err)
		if next.chat != full || next.files()["photo"] != "beach" {
			t.Errorf("restored %d bytes of the chat, and the files %q", len(next.chat), next.files())
		}

		// The old backup expires once the app has a comparable amount of data again.
		nights(2, randomText(6_000))
		if _, err := restoredBefore(t, drive, key, logout); err == nil {
			t.Error("the backup from before the logout is kept forever")
		}
	})
}
