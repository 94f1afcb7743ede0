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

	"coffer/keyring"
)

// canary is a secret, and the places where it may be.
type canary struct {
	what    string
	needles []string
	names   bool     // a name: allowed on the machine itself, and in the log at level debug
	files   []string // suffixes of files that contain it on purpose
}

// written returns the encodings in which a secret could appear.
func written(secret []byte) []string {
	return []string{string(secret), hex.EncodeToString(secret), strings.ToUpper(hex.EncodeToString(secret)),
		base64.StdEncoding.EncodeToString(secret)[:len(secret)*4/3], base64.URLEncoding.EncodeToString(secret)[:len(secret)*4/3]}
}

// TestCanary uses all of coffer with marked secrets. Then it looks for them in everything that
// others can read: logs, metrics, command output, process lists, the servers' disks and the storage.
func TestCanary(t *testing.T) {
	v := startVault(t)
	for i, up := range upstreams {
		level := []string{"info", "debug"}[i]
		t.Run(up.name+"/"+level, func(t *testing.T) { canaryTour(t, v, up.open, level) })
	}
}

func canaryTour(t *testing.T, v *vault, open func(testing.TB) (string, string, []string), level string) {
	target, stored, env := open(t)
	watch := watchProcesses(t)
	const (
		password = "canary-Passwort-Zw7kq"
		wrong    = "canary-falsches-Xx3fp"
		name     = "canaryname"
		content  = "canary content: the milk is in the fridge"
	)
	m := newMachine(t, append(env, "GOTRACEBACK=crash")...)
	m.write("password", password+"\n")
	m.write("wrong", wrong+"\n")
	m.write("invitation", v.invite(level))
	m.write("files/"+name+"-dir/"+name+".txt", strings.Repeat(content+"\n", 3000))
	setup, errOut, code := m.say("coffer", "setup", "--yes", "--folder", m.path("files"), "--target", target,
		"--vault", m.path("invitation"), "--password-file", m.path("password"), "--paper-key", m.path("key"))
	_, card, ok := strings.Cut(setup, "Your card:")
	if code != 0 || !ok {
		t.Fatalf("setup: exit status %d\n%s%s", code, setup, errOut)
	}
	card, _, _ = strings.Cut(strings.TrimSpace(card), "\n")
	m.must("coffer", "s3", "on", "--listen", freeAddress(t))
	metrics := freeAddress(t)
	m.append("coffer.toml", fmt.Sprintf("\n[log]\nlevel = %q\n\n[metrics]\nlisten = %q\n", level, metrics))
	d := m.start("cofferd")
	answers(t, m)
	m.must("coffer", "backup")

	s3 := &machine{t: t, home: t.TempDir(), env: []string{"PATH=" + os.Getenv("PATH"), "LANG=C.UTF-8"}}
	var access, secret string
	for line := range strings.Lines(m.must("coffer", "s3", "env")) {
		s3.env = append(s3.env, strings.TrimSpace(strings.TrimPrefix(line, "export ")))
		if _, value, ok := strings.Cut(strings.TrimSpace(line), "AWS_ACCESS_KEY_ID="); ok {
			access = strings.Trim(value, `"'`)
		}
		if _, value, ok := strings.Cut(strings.TrimSpace(line), "AWS_SECRET_ACCESS_KEY="); ok {
			secret = strings.Trim(value, `"'`)
		}
	}
	s3.write("object", content)
	s3.must("aws", s3.endpoint("s3", "mb", "s3://"+name)...)
	s3.must("aws", s3.endpoint("s3", "cp", "--no-progress", "--metadata", "owner="+name, "object", "s3://"+name+"/"+name+"/a")...)
	s3.must("aws", s3.endpoint("s3", "cp", "--no-progress", "s3://"+name+"/"+name+"/a", "back")...)
	s3.run("aws", s3.endpoint("s3", "cp", "--no-progress", "s3://"+name+"/"+name+"/none", "none")...)

	link := m.must("coffer", "web", "--print")
	_, login, _ := strings.Cut(strings.TrimSpace(link), "#")
	visit(t, link, name)
	m.say("coffer", "password", "--try", "--password-file", m.path("wrong"))
	m.say("coffer", "password", "--try", "--password-file", m.path("password"))
	m.say("coffer", "status", "--full")
	m.say("coffer", "key", "list")

	other := newMachine(t, env...)
	other.write("card", card)
	recover := []string{"recover", "--yes", "--card", other.path("card"), "--password-file"}
	if _, errOut, code := other.say("coffer", append(recover, m.path("wrong"))...); code != 12 {
		t.Errorf("recover with a wrong password: exit status %d, want 12\n%s", code, errOut)
	}
	if _, errOut, code := other.say("coffer", append(recover, m.path("password"))...); code != 0 {
		t.Fatalf("recover: exit status %d\n%s", code, errOut)
	}
	if got, err := os.ReadFile(other.path("files", name+"-dir", name+".txt")); err != nil || !strings.HasPrefix(string(got), content) {
		t.Fatalf("recover restored nothing: %v", err)
	}
	if target == stored { // a disk and the password are enough on any computer
		s := other.types("coffer-restore", "-from", target)
		s.Sees("Line 1 of your paper key, or Enter to use your password: ")
		s.Types("")
		s.Sees("Password (10 tries left): ")
		s.Types(wrong)
		s.Sees("✗ Wrong password. 9 tries left: ")
		s.Types(password)
		s.Sees("Your files will be in " + other.path("Restored") + ". Press Enter, or type another folder: ")
		s.Types("")
		s.Sees("✓ Your files are in " + other.path("Restored") + ".")
		s.Types("")
		s.Ends(0)
		if found, _ := filepath.Glob(other.path("Restored", "*") + m.path("files", name+"-dir", name+".txt")); len(found) != 1 {
			t.Errorf("coffer-restore restored %v", found)
		}
	}

	scraped := scrape(t, "http://"+metrics+"/metrics")
	for _, at := range v.metrics {
		scraped += scrape(t, "http://"+at+"/metrics")
	}
	monitored(t, scraped)
	d.abort()
	lists := watch()
	invitation, err := os.ReadFile(m.path("invitation"))
	if err != nil || strings.Contains(lists, string(invitation)) || strings.Contains(lists, card[strings.LastIndexByte(card, ' ')+1:]) {
		t.Errorf("the invitation or the code of the card is in the process lists, %v", err)
	}

	paper, err := os.ReadFile(m.path("key"))
	if err != nil {
		t.Fatal(err)
	}
	key, err := keyring.ParsePaper(string(paper))
	if err != nil || len(secret) < 8 || login == "" {
		t.Fatalf("no paper key, no access key of the gateway, or no login token: %v", err)
	}
	pin, err := os.ReadFile(filepath.Join(v.dir, "0", "pin"))
	if err != nil {
		t.Fatal(err)
	}
	raw, lines := key.Bytes(), keyring.Paper(key)
	const state = ".local/state/coffer/"
	canaries := []canary{
		{what: "the password", needles: written([]byte(password)), files: []string{"/password"}},
		{what: "a wrong password", needles: written([]byte(wrong)), files: []string{"/wrong"}},
		{what: "the backup key", needles: append(written(raw[:]), lines[:]...), files: []string{"/key", state + "backup.key"}},
		{what: "the gateway's secret", needles: written([]byte(secret)), files: []string{"/secrets/gateway-" + access}},
		{what: "the PIN of a server's HSM", needles: []string{string(pin)}, files: []string{"/0/pin"}},
		{what: "the page's login token", needles: []string{login}},
		{what: "a content", needles: []string{content, "the milk is in"}, files: []string{"/" + name + ".txt"}},
		{what: "a name", needles: written([]byte(name))[:3], names: true},
	}
	for _, c := range canaries {
		logs := map[string]string{"cofferd.log": d.text(), "the metrics": scraped}
		for _, server := range v.servers {
			logs[filepath.Base(server.log)] = server.text()
		}
		if c.names && level == "debug" {
			delete(logs, "cofferd.log")
		}
		if !c.names {
			logs["the output of commands"] = m.said.String() + other.said.String()
			logs["the process lists"] = lists
		}
		for where, text := range logs {
			if n := found([]byte(text), c.needles); n != "" {
				t.Errorf("%s is in %s: %q", c.what, where, around(text, n))
			}
		}
		lookThrough(t, c, stored)
		lookThrough(t, c, v.dir)
		if !c.names {
			lookThrough(t, c, m.home)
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

// lookThrough looks for a canary in the names and contents of all files below dir.
func lookThrough(t *testing.T, c canary, dir string) {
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
	if err != nil {
		t.Fatal(err)
	}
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
			lines, _ := filepath.Glob("/proc/[0-9]*/cmdline")
			for _, line := range lines {
				if text, err := os.ReadFile(line); err == nil && len(text) > 0 {
					seen[strings.ReplaceAll(string(text), "\x00", " ")] = true
				}
			}
			time.Sleep(10 * time.Millisecond)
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
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, 4<<20))
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("%s: %s, %v", url, resp.Status, err)
	}
	return string(text)
}

// A program that crashes writes no core dump.
func TestNoCore(t *testing.T) {
	control := exec.Command("sh", "-c", "ulimit -c unlimited && kill -ABRT $$")
	control.Dir = t.TempDir()
	control.Run()
	if !control.ProcessState.Sys().(syscall.WaitStatus).CoreDump() {
		t.Fatal("this machine writes no cores at all: nothing can be shown here (ulimit -H -c must not be 0)")
	}
	m := newMachine(t)
	m.setUp(m.path("up"), "")
	cmd := exec.Command("sh", "-c", `ulimit -c unlimited && exec "$0" "$@"`, program(t, "cofferd"), "--config", m.path("coffer.toml"))
	cmd.Env, cmd.Dir = append(m.env, "GOTRACEBACK=crash"), m.home
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer cmd.Process.Kill()
	eventually(t, "the daemon answers", 30*time.Second, func() bool {
		out, _, _ := m.run("coffer", "status", "--json")
		return strings.Contains(out, `"uptime"`) || strings.Contains(out, `"started"`)
	})
	cmd.Process.Signal(syscall.SIGABRT)
	cmd.Wait()
	switch ws := cmd.ProcessState.Sys().(syscall.WaitStatus); {
	case !ws.Signaled() || ws.Signal() != syscall.SIGABRT:
		t.Errorf("the daemon did not end by the signal: %v", cmd.ProcessState)
	case ws.CoreDump():
		t.Error("cofferd left a core, which holds the backup key")
	}
}
