//go:build linux

package appbackup

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/test/testsqlite"
)

var benchScale = flag.Float64("phone.scale", 1, "multiplies the sizes in the benchmarks of phones")

// BenchmarkPhoneMemory reports the peak resident memory of a process that backs up 2 GB of media, and of one that
// restores them. Like a phone, each process has eight cores. The collector has its default settings.
func BenchmarkPhoneMemory(b *testing.B) {
	app := newAppProcess(b, b.TempDir(), b.TempDir())
	p := app.inProcess(b)
	writeMedia(b, p, int(2e9**benchScale))
	must(b, os.WriteFile(app.path("data/chat"), randomBytes(1<<20), 0o600))
	key := p.turnOn()

	measure := func(app *appProcess, method, unit string) {
		status, _, err := app.start(b, method, "GOMAXPROCS=8")
		must(b, err)
		b.ReportMetric(float64(peakMemory(b, status))/1e6, unit)
	}
	measure(app, "Run", "MB-first-backup")
	p.makeMaintenanceDue()
	measure(app, "Run", "MB-backup-with-maintenance")

	must(b, os.RemoveAll(p.config.Files))
	next := newAppProcess(b, b.TempDir(), app.Drive)
	must(b, next.inProcess(b).UnlockWithKey(b.Context(), key))
	measure(next, "Restore", "MB-restore")
	b.ReportMetric(0, "ns/op")
}

// writeMedia writes half of the bytes as photos of 200 kB on average, and half as videos of 50 MB.
func writeMedia(b *testing.B, p *phone, bytes int) {
	for i, left := 0, bytes/2; left > 0; i++ {
		size := 20_000 + rand.N(360_000)
		p.addFile(fmt.Sprintf("photos/%d.jpg", i), randomText(size))
		left -= size
	}
	for i := range max(1, bytes/2/50e6) {
		p.addFile(fmt.Sprintf("videos/%d.mp4", i), randomText(min(50e6, bytes/2)))
	}
}

// chatSchema has an index on a random key, so that each new message changes a page at a random place.
const chatSchema = `pragma journal_mode=wal;
create table message(id integer primary key, key text, chat integer, time integer, text text);
create unique index by_key on message(key);
create index by_chat on message(chat, time);
create table word(id integer primary key, text text);
insert into word select value, lower(hex(randomblob(1 + value % 4))) from generate_series(0, 4095);`

// addMessages returns a statement that adds messages of 25 words to some of 200 chats.
func addMessages(count, chats int) string {
	word := "(select text from word where id = abs(random() + 0 * value) % 4096)"
	text := strings.Repeat(word+" || ' ' || ", 24) + word
	const insert = `insert into message(key, chat, time, text)
select hex(randomblob(16)), abs(random()) %% %d, unixepoch() * 1000000 + value, %s from generate_series(1, %d);`
	return fmt.Sprintf(insert, chats, text, count)
}

// BenchmarkPhoneUpload reports the bytes that the drive gets for 100 new messages in a database of 200 MB, as the mean
// of three days. The command .backup of sqlite3 uses SQLite's backup API.
func BenchmarkPhoneUpload(b *testing.B) {
	const days = 3
	const bytesPerMessage = 272
	file := filepath.Join(b.TempDir(), "chat.db")
	db := testsqlite.Open(b, file, chatSchema+"pragma cache_size=-200000;")
	db.Do(addMessages(int(200e6**benchScale/bytesPerMessage), 200) + "pragma wal_checkpoint(truncate);")
	info, err := os.Stat(file)
	must(b, err)
	b.ReportMetric(float64(info.Size())/1e6, "MB-database")

	apps := make(map[string]*appProcess)
	for way, command := range map[string]string{"vacuum-into": "vacuum into '%s';", "backup-api": ".backup '%s'"} {
		app := newAppProcess(b, b.TempDir(), b.TempDir())
		app.export = func(dir string) error {
			db.Do(fmt.Sprintf(command, filepath.Join(dir, "chat.db")))
			return nil
		}
		app.inProcess(b).turnOn()
		must(b, app.inProcess(b).Run(b.Context()))
		apps[way] = app
	}

	sent := make(map[string]int64)
	for range days {
		db.Do(addMessages(100, 10))
		for way, app := range apps {
			before := app.driveSize(b)
			must(b, app.inProcess(b).Run(b.Context()))
			sent[way] += app.driveSize(b) - before
		}
	}
	for way, bytes := range sent {
		b.ReportMetric(float64(bytes)/days/1e6, "MB-"+way)
	}
	b.ReportMetric(0, "ns/op")
}
