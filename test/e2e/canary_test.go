package e2e

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"coffer/keyring"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// canary is a secret, and the places where it may be.
type canary struct {
	what    string
	needles []string
	names   bool     // a name: allowed on the machine itself, and in the log at level debug
	bucket  bool     // a bucket's name: also allowed in the service's log and metrics
	files   []string // suffixes of files that contain it on purpose
}

// encodings returns the encodings in which a secret could appear.
func encodings(secret []byte) []string {
	return []string{string(secret), hex.EncodeToString(secret), strings.ToUpper(hex.EncodeToString(secret)),
		base64.StdEncoding.EncodeToString(secret)[:len(secret)*4/3], base64.URLEncoding.EncodeToString(secret)[:len(secret)*4/3]}
}

// TestCanary uses all of coffer with marked secrets. Then it looks for them in everything that
// others can read: logs, metrics, command output, process lists, the servers' disks and the backend.
func TestCanary(t *testing.T) {
	need.Slow(t)
	forEachBackend(t, runCanaryScenario)
}

func runCanaryScenario(t *testing.T, up testBackend) {
	v, target, stored, env, level := startVault(t), up.target, up.dir, up.env, "debug"
	if target == stored {
		level = "info"
		target = testfiles.OtherDisk(t) // which holds the card
		stored = target
	}
	var said strings.Builder
	say := func(m *machine, args ...string) (stdout, stderr string, code int) {
		stdout, stderr, code = m.Run("coffer", args...)
		said.WriteString(stdout + stderr)
		return stdout, stderr, code
	}
	watch := watchProcesses(t)
	const (
		password = "canary-Passwort-Zw7kq"
		wrong    = "canary-falsches-Xx3fp"
		name     = "canaryname"
		bucket   = "canarybucket"
		content  = "canary content: the milk is in the fridge"
	)
	m := newMachine(t, append(env, "GOTRACEBACK=crash")...)
	m.Write("password", password+"\n")
	m.Write("wrong", wrong+"\n")
	m.Write("invitation", v.invite(level))
	m.Write("files/"+name+"-dir/"+name+".txt", strings.Repeat(content+"\n", 3000))
	setup, errOut, code := say(m, "setup", "--yes", "--folder", m.Path("files"), "--target", target,
		"--vault", m.Path("invitation"), "--password-file", m.Path("password"), "--paper-key", m.Path("key"))
	_, card, ok := strings.Cut(setup, "Your card:")
	if code != 0 || !ok {
		t.Fatalf("setup: exit status %d\n%s%s", code, setup, errOut)
	}
	card, _, _ = strings.Cut(strings.TrimSpace(card), "\n")
	m.Must("coffer", "s3", "on", "--listen", testuser.FreeAddress(t))
	metrics := testuser.FreeAddress(t)
	m.Append("coffer.toml", fmt.Sprintf("\n[log]\nlevel = %q\n\n[metrics]\nlisten = %q\n", level, metrics))
	d, s3 := m.serveS3(bucket)
	m.Must("coffer", "backup")

	creds, err := s3.GetCreds()
	must(t, err)
	access, secret := creds.AccessKeyID, creds.SecretAccessKey
	_, err = s3.PutObject(t.Context(), bucket, name+"/a", strings.NewReader(content), int64(len(content)),
		minio.PutObjectOptions{UserMetadata: map[string]string{"owner": name}})
	if got, e := getObject(t, s3, bucket, name+"/a"); got != content {
		t.Errorf("the S3 gateway returns %q: %v, %v", got, err, e)
	}
	getObject(t, s3, bucket, name+"/none")

	link := m.Must("coffer", "web", "--print")
	_, login, _ := strings.Cut(strings.TrimSpace(link), "#")
	openWebViews(t, link, name)
	say(m, "password", "--try", "--password-file", m.Path("wrong"))
	say(m, "password", "--try", "--password-file", m.Path("password"))
	say(m, "status", "--full")
	say(m, "key", "list")

	other := newMachine(t, env...)
	other.Write("card", card)
	recover := []string{"recover", "--yes", "--card", other.Path("card"), "--password-file"}
	if _, errOut, code := say(other, append(recover, m.Path("wrong"))...); code != 12 {
		t.Errorf("recover with a wrong password: exit status %d, want 12\n%s", code, errOut)
	}
	testuser.WithoutDisks(t, func() {
		if _, errOut, code := say(other, append(recover, m.Path("password"))...); code != 0 {
			t.Fatalf("recover: exit status %d\n%s", code, errOut)
		}
	})
	if got, err := os.ReadFile(other.Path("files", name+"-dir", name+".txt")); err != nil || !strings.HasPrefix(string(got), content) {
		t.Fatalf("recover restored nothing: %v", err)
	}
	if target == stored { // a disk and the password are enough on any machine
		s := other.StartTerminal("coffer-restore", "-from", target)
		s.Expect("3  My password")
		s.SendLine("3")
		s.Expect("Password (10 tries left): ")
		s.SendLine(wrong)
		s.Expect("✗ Wrong password. 9 tries left.")
		s.Expect("Password (9 tries left): ")
		s.SendLine(password)
		s.Expect("Your files will be in " + other.Path("Restored") + ". Press Enter, or type another folder: ")
		s.SendLine("")
		s.Expect("✓ Your files are in " + other.Path("Restored") + ".")
		s.SendLine("")
		s.ExpectExit(0)
		if found, _ := filepath.Glob(other.Path("Restored", "*") + m.Path("files", name+"-dir", name+".txt")); len(found) != 1 {
			t.Errorf("coffer-restore restored %v", found)
		}
	}

	scraped := scrape(t, "http://"+metrics+"/metrics")
	for _, at := range v.metrics {
		scraped += scrape(t, "http://"+at+"/metrics")
	}
	d.Signal(syscall.SIGABRT) // it prints all goroutines
	d.Wait()
	lists := watch()
	if strings.Contains(lists, m.Read("invitation")) || strings.Contains(lists, card[strings.LastIndexByte(card, ' ')+1:]) {
		t.Error("the invitation or the code of the card is in the process lists")
	}

	key, err := keyring.ParsePaper(m.Read("key"))
	if err != nil || len(secret) < 8 || login == "" {
		t.Fatalf("no paper key, no access key of the S3 gateway, or no login token: %v", err)
	}
	pin, err := os.ReadFile(filepath.Join(v.dir, "0", "pin"))
	must(t, err)
	raw, lines := key.Bytes(), keyring.Paper(key)
	const state = ".local/state/coffer/"
	canaries := []canary{
		{what: "the password", needles: encodings([]byte(password)), files: []string{"/password"}},
		{what: "a wrong password", needles: encodings([]byte(wrong)), files: []string{"/wrong"}},
		{what: "the backup key", needles: append(encodings(raw[:]), lines[:]...), files: []string{"/key", state + "backup.key"}},
		{what: "the S3 gateway's secret", needles: encodings([]byte(secret)), files: []string{"/secrets/s3-key-" + access}},
		{what: "the PIN of a server's HSM", needles: []string{string(pin)}, files: []string{"/0/pin"}},
		{what: "the page's login token", needles: []string{login}},
		{what: "a content", needles: []string{content, "the milk is in"}, files: []string{"/" + name + ".txt"}},
		{what: "a name", needles: encodings([]byte(name))[:3], names: true},
		{what: "a bucket's name", needles: encodings([]byte(bucket))[:3], names: true, bucket: true},
	}
	for _, c := range canaries {
		logs := map[string]string{"cofferd.log": d.Log(), "the metrics": scraped}
		for i, server := range v.servers {
			logs[fmt.Sprint("the log of server ", i)] = server.Log()
		}
		if c.names && level == "debug" {
			delete(logs, "cofferd.log")
		}
		if c.bucket {
			delete(logs, "cofferd.log")
			delete(logs, "the metrics")
		}
		if !c.names {
			logs["the output of commands"] = said.String()
			logs["the process lists"] = lists
		}
		for where, text := range logs {
			if n := found([]byte(text), c.needles); n != "" {
				t.Errorf("%s is in %s: %q", c.what, where, around(text, n))
			}
		}
		searchDir(t, c, stored)
		searchDir(t, c, v.dir)
		if !c.names {
			searchDir(t, c, m.Home)
		}
	}
	if !strings.Contains(lists, "cofferd") || !strings.Contains(scraped, "coffer_") {
		t.Error("the process lists or the metrics were not read")
	}
}

// found returns the first needle that text contains, or "".
func found(text []byte, needles []string) string {
	for _, n := range needles {
		if bytes.Contains(text, []byte(n)) {
			return n
		}
	}
	return ""
}

func around(text, needle string) string {
	at := strings.Index(text, needle)
	return text[max(0, at-120):min(len(text), at+len(needle)+60)]
}

// searchDir looks for a canary in the names and contents of all files below dir.
func searchDir(t *testing.T, c canary, dir string) {
	t.Helper()
	files := 0
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if n := found([]byte(d.Name()), c.needles); n != "" {
			t.Errorf("%s is the name of %s", c.what, path)
		}
		if !d.Type().IsRegular() || slices.ContainsFunc(c.files, func(s string) bool { return strings.HasSuffix(path, s) }) {
			return nil
		}
		files++
		data, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		if n := found(data, c.needles); n != "" {
			t.Errorf("%s is in %s", c.what, path)
		}
		return nil
	})
	must(t, err)
	if files == 0 {
		t.Errorf("there are no files in %s", dir)
	}
}

// watchProcesses collects the command lines of all processes until its result is
// called.
func watchProcesses(t *testing.T) (stop func() string) {
	ctx, cancel := context.WithCancel(t.Context())
	seen := make(map[string]bool)
	var done sync.WaitGroup
	done.Go(func() {
		for ctx.Err() == nil {
			processes, _ := filepath.Glob("/proc/[0-9]*")
			for _, process := range processes {
				if text, err := os.ReadFile(process + "/cmdline"); err == nil && len(text) > 0 {
					seen[strings.ReplaceAll(string(text), "\x00", " ")] = true
				}
			}
			time.Sleep(50 * time.Millisecond)
		}
	})
	return func() string {
		cancel()
		done.Wait()
		var all strings.Builder
		for line := range seen {
			fmt.Fprintln(&all, line)
		}
		return all.String()
	}
}

func scrape(t *testing.T, url string) string {
	t.Helper()
	resp, err := http.Get(url)
	must(t, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, 4<<20))
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("%s: %s, %v", url, resp.Status, err)
	}
	return string(text)
}

// A program that crashes writes no core dump.
func TestNoCore(t *testing.T) {
	t.Parallel()
	control := exec.Command("sh", "-c", "ulimit -c unlimited && kill -ABRT $$")
	control.Dir = t.TempDir()
	control.Run()
	if !control.ProcessState.Sys().(syscall.WaitStatus).CoreDump() {
		t.Fatal("this machine writes no cores at all: nothing can be shown here (ulimit -H -c must not be 0)")
	}
	m := newMachine(t)
	m.SetUp(m.Path("up"))
	service := m.Start("sh", "-c", "ulimit -c unlimited && GOTRACEBACK=crash exec cofferd")
	m.waitForService()
	service.Signal(syscall.SIGABRT)
	service.Wait()
	switch ws := service.Cmd.ProcessState.Sys().(syscall.WaitStatus); {
	case !ws.Signaled() || ws.Signal() != syscall.SIGABRT:
		t.Errorf("the daemon did not end by the signal: %v", service.Cmd.ProcessState)
	case ws.CoreDump():
		t.Error("cofferd left a core, which holds the backup key")
	}
}
