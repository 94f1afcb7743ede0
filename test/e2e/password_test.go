package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testminio"
	"coffer/test/testuser"
)

// TestLostLaptop recovers a laptop with only the card and password. Then an attacker guesses at someone else's password,
// until the vault destroys its key.
func TestLostLaptop(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	v := startVault(t)

	laptop, target, photos := newMachine(t), t.TempDir(), random(64<<20)
	goroot := strings.TrimSpace(laptop.Must("go", "env", "GOROOT"))
	must(t, os.CopyFS(laptop.Path("files", "go"), os.DirFS(filepath.Join(goroot, "src"))))
	laptop.Write("files/photos.raw", photos)
	card := laptop.setUpWithVault(v, "anna", target, "correct-horse-and-a-stapler")
	laptop.Must("coffer", "s3", "on", "--listen", testuser.FreeAddress(t))
	service, s3 := laptop.serveS3("letters")
	type version struct {
		ID   string
		Sent int64
	}
	var newest version
	backup := func() {
		t.Helper()
		testuser.Eventually(t, "a new backup", func() bool {
			var all []version
			out, _, _ := laptop.Run("coffer", "history", "--json")
			if err := json.Unmarshal([]byte(out), &all); err != nil || len(all) == 0 || all[0].ID == newest.ID {
				return false
			}
			newest = all[0]
			return true
		})
	}
	backup()
	laptop.Append("files/go/net/http/server.go", "\n// edited on the laptop\n")
	if backup(); newest.Sent > 4<<20 {
		t.Errorf("after an edit of one line, %d bytes were uploaded", newest.Sent)
	}

	must(t, putObject(t, s3, "letters", "2026/to anna.raw", photos))
	if got, err := getObject(t, s3, "letters", "2026/to anna.raw"); got != photos {
		t.Errorf("the S3 gateway returned another object: %v", err)
	}
	wantNoPlaintext(t, target, "Copyright 2009 The Go Authors", "package http", "server.go", "photos.raw", "letters", "to anna", "stapler", photos[:32])

	service.Kill()
	want := describeTree(t, laptop.Path("files"))
	must(t, os.RemoveAll(laptop.Home))
	fresh := newMachine(t)
	testuser.WithoutDisks(t, func() {
		if _, errOut, code := fresh.guess(card, "correct-horse-and-a-stapler"); code != 0 {
			t.Fatalf("recover: exit status %d\n%s", code, errOut)
		}
	})
	testfiles.WantEqual(t, describeTree(t, fresh.Path("files")), want)

	// After ten wrong guesses, even the right password fails.
	bert, attacker := newMachine(t), newMachine(t)
	bert.Write("files/diary.txt", "Dear diary")
	card = bert.setUpWithVault(v, "bert", t.TempDir(), "violet-umbrella-forty-two")
	for n := 1; n <= 11; n++ {
		password, status := fmt.Sprintf("violet-umbrella-%d", n), 12
		if n > 10 {
			password = "violet-umbrella-forty-two"
		}
		if n >= 10 {
			status = 15
		}
		_, errOut, code := attacker.guess(card, password)
		if code != status {
			t.Fatalf("guess %d: exit status %d, want %d\n%s", n, code, status, errOut)
		}
	}
}

// TestRecoverFromBucketByPassword runs the main job with MinIO, SoftHSM and Raft. It has so little data that "make test"
// can include it.
func TestRecoverFromBucketByPassword(t *testing.T) {
	t.Parallel()
	server := testminio.Start(t)
	laptop := newMachine(t, server.Env()...)
	laptop.Write("files/letter", "Dear Anna,")
	laptop.Write("files/photo", random(3<<20))
	card := laptop.setUpWithVault(startVault(t), "anna", server.Bucket(t, "backups"), "correct-horse-and-a-stapler")
	laptop.Must("coffer", "s3", "on", "--listen", testuser.FreeAddress(t))
	service, s3 := laptop.serveS3("letters")
	must(t, putObject(t, s3, "letters", "to ben", "Dear Ben,"))
	if got, err := getObject(t, s3, "letters", "to ben"); got != "Dear Ben," {
		t.Errorf("the S3 gateway returned %q: %v", got, err)
	}
	laptop.Must("coffer", "backup")
	service.Kill()

	fresh := newMachine(t, server.Env()...)
	testuser.WithoutDisks(t, func() {
		if _, errOut, code := fresh.guess(card, "correct-horse-and-a-stapler"); code != 0 {
			t.Fatalf("recover: exit status %d\n%s", code, errOut)
		}
	})
	testfiles.WantEqual(t, describeTree(t, fresh.Path("files")), describeTree(t, laptop.Path("files")))
}

// setUpWithVault runs "coffer setup" for the folder "files" with a vault, and returns the card.
func (m *machine) setUpWithVault(v *vault, person, target, password string) (card string) {
	m.T.Helper()
	m.Write("password", password+"\n")
	m.Write("invitation", v.invite(person))
	out := m.Must("coffer", "setup", "--yes", "--folder", m.Path("files"), "--target", target,
		"--paper-key", filepath.Join(m.T.TempDir(), "key"), "--vault", m.Path("invitation"), "--password-file", m.Path("password"))
	_, card, _ = strings.Cut(out, "Your card:")
	card, _, _ = strings.Cut(card, "\n")
	return strings.TrimSpace(card)
}

// guess runs "coffer recover" with a card and a password.
func (m *machine) guess(card, password string) (stdout, stderr string, code int) {
	m.T.Helper()
	m.Write("password", password+"\n")
	m.Write("card", card)
	return m.Run("coffer", "recover", "--yes", "--card", m.Path("card"), "--password-file", m.Path("password"))
}
