package e2e

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"coffer/internal/human"
)

// TestDemo is "make demo": it tells what it does. A laptop is lost, and a new one gets everything back with card and
// password. A thief who guesses another person's password destroys that key.
func TestDemo(t *testing.T) {
	t.Parallel()
	program(t, "coffer") // build all programs before the demo begins
	began := time.Now()
	say := func(format string, args ...any) {
		fmt.Fprintf(t.Output(), "[%3.0f s] %s\n", time.Since(began).Seconds(), fmt.Sprintf(format, args...))
	}

	say("Three friends run a vault server each, with a token in SoftHSM. Any two servers are enough.")
	v := startVault(t)

	say("A laptop contains the sources of Go, and 64 MB that cannot be compressed.")
	laptop, target, photos := newMachine(t), t.TempDir(), make([]byte, 64<<20)
	goroot := strings.TrimSpace(laptop.must("go", "env", "GOROOT"))
	if err := os.CopyFS(laptop.path("files", "go"), os.DirFS(filepath.Join(goroot, "src"))); err != nil {
		t.Fatal(err)
	}
	rand.Read(photos)
	laptop.write("files/photos.raw", string(photos))
	card := laptop.protect(v, "anna", target, "correct-horse-and-a-stapler")
	address := freeAddress(t)
	laptop.must("coffer", "s3", "on", "--listen", address)
	service := laptop.start("cofferd")
	type version struct {
		ID                 string
		Files, Bytes, Sent int64
	}
	var newest version
	backup := func() {
		t.Helper()
		eventually(t, "a new backup", 2*time.Minute, func() bool {
			var all []version
			out, _, _ := laptop.run("coffer", "history", "--json")
			if err := json.Unmarshal([]byte(out), &all); err != nil || len(all) == 0 || all[0].ID == newest.ID {
				return false
			}
			newest = all[0]
			return true
		})
	}
	backup()
	say("The service has backed up %d files, %s.", newest.Files, human.Size(newest.Bytes))
	laptop.append("files/go/net/http/server.go", "\n// edited on the laptop\n")
	if backup(); newest.Sent > 4<<20 {
		t.Errorf("after an edit of one line, %d bytes were uploaded", newest.Sent)
	}
	say("One line was edited, and %s were uploaded.", human.Size(newest.Sent))

	s3, err := minio.New(address, &minio.Options{Creds: s3Keys(laptop.must("coffer", "s3", "env")), Region: "us-east-1"})
	if err == nil {
		err = s3.MakeBucket(t.Context(), "letters", minio.MakeBucketOptions{})
	}
	if err == nil {
		_, err = s3.FPutObject(t.Context(), "letters", "2026/to anna.raw", laptop.path("files/photos.raw"), minio.PutObjectOptions{})
	}
	if err == nil {
		err = s3.FGetObject(t.Context(), "letters", "2026/to anna.raw", laptop.path("back"), minio.GetObjectOptions{})
	}
	if err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(laptop.path("back")); err != nil || string(got) != string(photos) {
		t.Errorf("the S3 endpoint returned another object: %v", err)
	}
	notUpstream(t, target, "Copyright 2009 The Go Authors", "package http", "server.go", "photos.raw", "letters", "to anna", "stapler", string(photos[:32]))
	say("An S3 program has stored an object and got it back. The target contains no name and no content that can be read.")

	service.kill()
	want := state(t, laptop.path("files"))
	if err := os.RemoveAll(laptop.home); err != nil {
		t.Fatal(err)
	}
	say("The laptop is lost. On a new machine, there are only card and password.")
	fresh := newMachine(t)
	if _, errOut, code := fresh.guess(card, "correct-horse-and-a-stapler"); code != 0 {
		t.Fatalf("recover: exit status %d\n%s", code, errOut)
	}
	if diff := differs(state(t, fresh.path("files")), want); diff != "" {
		t.Fatalf("restored files differ:\n%.2000s", diff)
	}
	say("%d files are back, with every byte, mode and time.", len(want))

	say("A thief has the card of another person, and guesses.")
	bert, thief := newMachine(t), newMachine(t)
	bert.write("files/diary.txt", "Dear diary")
	card = bert.protect(v, "bert", t.TempDir(), "violet-umbrella-forty-two")
	for n := 1; n <= 11; n++ {
		password, status := fmt.Sprintf("violet-umbrella-%d", n), 12
		if n > 10 {
			password = "violet-umbrella-forty-two"
		}
		if n >= 10 {
			status = 15
		}
		_, errOut, code := thief.guess(card, password)
		if code != status {
			t.Fatalf("guess %d: exit status %d, want %d\n%s", n, code, status, errOut)
		}
		_, reason, _ := strings.Cut(errOut, "✗ ")
		reason, _, _ = strings.Cut(reason, "\n")
		say("%-25s  %s", password, reason)
	}
}

// protect runs "coffer setup" for the folder "files" with a vault, and returns the card.
func (m *machine) protect(v *vault, person, target, password string) (card string) {
	m.t.Helper()
	m.write("password", password+"\n")
	m.write("invitation", v.invite(person))
	out := m.must("coffer", "setup", "--yes", "--folder", m.path("files"), "--target", target,
		"--vault", m.path("invitation"), "--password-file", m.path("password"))
	_, card, _ = strings.Cut(out, "Your card:")
	card, _, _ = strings.Cut(card, "\n")
	return strings.TrimSpace(card)
}

// guess runs "coffer recover" with a card and a password.
func (m *machine) guess(card, password string) (stdout, stderr string, code int) {
	m.t.Helper()
	m.write("password", password+"\n")
	m.write("card", card)
	return m.run("coffer", "recover", "--yes", "--card", m.path("card"), "--password-file", m.path("password"))
}
