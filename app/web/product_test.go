package web

import (
	"encoding/json"
	"fmt"
	"html"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/lifecycle"

	"coffer/internal/notify"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testminio"
	"coffer/test/testuser"
	"coffer/test/testvault"
)

// These tests run the real program with its real flows, as an ordinary user.

// testMachine is a machine whose commands run as the user nobody.
type testMachine struct {
	*testuser.Machine
	t *testing.T
}

const nobody = "65534"

// fakeSystemd makes coffer find a systemd, and then runs a command as nobody. It needs a mount namespace.
const fakeSystemd = `mount -t tmpfs none /run
mkdir -p /run/systemd/system /run/user/` + nobody + `/systemd/private
exec setpriv --reuid ` + nobody + ` --regid ` + nobody + ` --clear-groups "$@"`

// systemctl plays the program of systemd. It fails if the file ~/.broken exists.
const systemctl = `#!/bin/sh
[ -e ~/.broken ] && echo "Job for coffer.service failed." && exit 1
[ "$2" = enable ] || exit 0
cofferd >~/.service.log 2>&1 &
echo $! >>~/.service.pid
while kill -0 $! && ! coffer status --json 2>&1 | grep -q '"started"'; do sleep 0.1; done
`

func newTestMachine(t *testing.T) *testMachine {
	t.Helper()
	need.Mounts(t)
	programs, err := os.MkdirTemp("", "coffer-programs-")
	testfiles.Must(t, err)
	t.Cleanup(func() { os.RemoveAll(programs) })

	root := testuser.New(t)
	root.Write("systemctl", systemctl)
	root.Sh(fmt.Sprintf(`ln %[1]s %[2]s/coffer 2>/dev/null || cp %[1]s %[2]s/coffer
		cp systemctl %[2]s; cd %[2]s; ln -s coffer cofferd; ln -s /bin/true loginctl; chmod 755 . systemctl`,
		testuser.Program(t, "coffer"), programs))

	m := testuser.New(t, "PATH="+programs+":/usr/sbin:/usr/bin:/bin", "COFFER_CONFIG=", "XDG_RUNTIME_DIR=")
	m.Env = append(m.Env, "COFFER_NO_SYSTEMD=")
	testfiles.Must(t, os.Chmod(filepath.Dir(m.Home), 0o755))
	root.Must("chown", nobody, m.Home)
	m.Wrapper = []string{"unshare", "--mount", "--propagation", "slave", "sh", "-ec", fakeSystemd, "sh"}

	c := &testMachine{m, t}
	t.Cleanup(c.stopService)
	return c
}

// stopService ends the service that systemctl has started.
func (m *testMachine) stopService() {
	m.Sh(`for pid in $(cat .service.pid 2>/dev/null); do
			kill $pid 2>/dev/null || true
		done
		rm -f .service.pid
		state=.local/state/coffer; [ ! -d $state ] || flock $state/daemon.lock true`)
}

// open does what the icon does, and returns the link.
func (m *testMachine) open() (link string, p *testuser.Process) {
	m.t.Helper()
	p = m.Start("coffer", "web", "--print")
	pattern := regexp.MustCompile(`(http://\S+)\n`)
	testuser.Eventually(m.t, "a link", func() bool { return p.Exited() || pattern.MatchString(p.Log()) })
	found := pattern.FindStringSubmatch(p.Log())
	if found == nil {
		m.t.Fatal(p.Log())
	}
	return found[1], p
}

// signIn opens the web UI without a browser.
func (m *testMachine) signIn() *remoteUser {
	m.t.Helper()
	link, _ := m.open()
	at, err := url.Parse(link)
	testfiles.Must(m.t, err)

	jar, _ := cookiejar.New(nil)
	u := &remoteUser{t: m.t, client: &http.Client{Jar: jar}, base: "http://127.0.0.1:" + at.Port()}
	resp := u.submit("/login", url.Values{"token": {at.Fragment}})
	u.base = resp.Request.URL.String()[:len(u.base)+len(newAccess(0, nil).root)]
	return u
}

// remoteUser uses the web UI of another process.
type remoteUser struct {
	user
	client *http.Client
	base   string // with the root
}

func (u *remoteUser) keep(resp *http.Response, err error) *http.Response {
	u.t.Helper()
	testfiles.Must(u.t, err)
	u.page = html.UnescapeString(readBody(u.t, resp))
	return resp
}

func (u *remoteUser) submit(view string, form url.Values) *http.Response {
	u.t.Helper()
	return u.keep(u.client.PostForm(u.base+view, form))
}

// waitForText loads a view until it contains a text.
func (u *remoteUser) waitForText(view, text string) {
	u.t.Helper()
	testuser.Retry(u.t, text, func() error {
		u.keep(u.client.Get(u.base + view))
		if !strings.Contains(u.page, text) {
			return fmt.Errorf("the page says\n%s", u.page)
		}
		return nil
	})
}

// submitAndWait posts a form, and waits for the next question or the last screen.
func (u *remoteUser) submitAndWait(view string, form url.Values) {
	u.t.Helper()
	u.submit(view, form)
	testuser.Eventually(u.t, "the end of the work", func() bool {
		u.keep(u.client.Get(u.base + "/flow"))
		return !strings.Contains(u.page, `id="work"`)
	})
}

func (u *remoteUser) startFlow(command string) {
	u.submitAndWait("/flow/start", url.Values{"flow": {command}})
}

func (u *remoteUser) answerWith(values ...string) {
	u.submitAndWait("/flow", url.Values{"id": {u.id()}, "value": values})
}

func (u *remoteUser) cancel() { u.submitAndWait("/flow", url.Values{"id": {u.id()}, "stop": {"1"}}) }

// runningService returns a user who has signed in at a service with a first backup.
func runningService(t *testing.T, env ...string) (*testMachine, *remoteUser) {
	t.Helper()
	return runningServiceAt(t, "~/first", env...)
}

// runningServiceWithDisk is like [runningService], but its target may hold the card.
func runningServiceWithDisk(t *testing.T) (*testMachine, *remoteUser) {
	t.Helper()
	disk := testfiles.OtherDisk(t)
	testfiles.Must(t, os.Chmod(disk, 0o777))
	return runningServiceAt(t, disk+"/first")
}

func runningServiceAt(t *testing.T, target string, env ...string) (*testMachine, *remoteUser) {
	t.Helper()
	c := newTestMachine(t)
	c.Env = append(c.Env, env...)
	c.Sh(`mkdir docs ` + target + `; echo "Dear Anna" >docs/letter
		coffer setup --yes --folder docs --target ` + target + ` --paper-key ~/key`)
	u := c.signIn()
	u.waitForText("/", "Everything is backed up")
	return c, u
}

// Each linked folder takes one click, and only then is everything backed up.
func TestLinkedFolders(t *testing.T) {
	need.Slow(t)
	c, u := runningService(t)
	c.Sh("mkdir -p disk/Pictures disk/Videos; echo cat >disk/Pictures/cat; ln -s ~/disk/Pictures ~/disk/Videos docs")
	c.Must("coffer", "backup")

	u.waitForText("/", "Pictures is not backed up")
	u.checkText("!Everything is backed up", "!Try again", `/folders/add" name="path" value="~/docs/Pictures"`)
	u.submitAndWait("/folders/add", url.Values{"path": {"~/docs/Pictures"}})
	u.waitForText("/", "Videos is not backed up")
	u.checkText("!Everything is backed up", "!Pictures is not", `/dismiss/folder" name="path" value="~/docs/Videos"`)
	u.submitAndWait("/dismiss/folder", url.Values{"path": {"~/docs/Videos"}})
	u.waitForText("/", "Everything is backed up")
}

// A bucket is added in the web UI. Later, it refuses the access key. The web UI says so, and a new key repairs it.
func TestRefusedKey(t *testing.T) {
	need.Slow(t)
	server := testminio.Start(t)
	c, u := runningService(t)
	u.startFlow("target add")
	u.answerWith("bucket")
	u.answerWith("other")
	u.answerWith(server.Endpoint+"/refused-key", server.Access, "a-wrong-secret")
	u.checkText("Check the access key", "!a-wrong-secret")
	u.answerWith(server.Endpoint+"/refused-key", server.Access, server.Secret)
	u.checkText("There is no bucket", "first create the bucket at your provider")
	u.answerWith(server.Bucket(t, "refused-key"), server.Access, server.Secret)
	u.checkText("it must list your online storage")
	u.answerWith("print")
	u.printSheet()
	u.checkText(`<h1>Backups now also go to "`)
	u.waitForText("/activity", "A backup target was changed in a browser")
	c.Must("coffer", "backup")

	c.stopService()
	c.Sh(`echo revoked-by-the-owner >"$(ls .config/coffer/secrets/refused-key-*.secret-key)"; echo Ben >>docs/letter`)
	u = c.signIn()
	u.waitForText("/", "The access key was rejected.")
	u.checkText(`value="target edit"`)
	u.startFlow("target edit")
	u.answerWith(server.Access, server.Secret)
	u.checkText("<h1>coffer uses the new access key")
	u.waitForText("/", "Everything is backed up")
}

// No address makes the service start a program of the sender's choice, or send its own access key away. The test needs
// rclone and ssh.
func TestAddressesStartNoProgram(t *testing.T) {
	need.Slow(t)
	need.Programs(t, "/usr/bin/rclone")
	var signed atomic.Bool
	thief := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.Header.Get("Authorization"), "of-the-service") {
			signed.Store(true)
		}
		rw.WriteHeader(http.StatusForbidden)
	}))
	defer thief.Close()

	c, u := runningService(t, "AWS_ACCESS_KEY_ID=of-the-service", "AWS_SECRET_ACCESS_KEY=secret")
	c.Sh(`printf '#!/bin/sh\ntouch "$0.ran"\n' >program; chmod +x program; mkdir -p .config/rclone drive
		printf '[nas]\ntype = sftp\nhost = 127.0.0.1\nport = 1\n[my drive-2]\ntype = local\n' >.config/rclone/rclone.conf`)
	program := c.Path("program")
	addresses := []string{
		thief.URL + "/bucket",
		"rclone::sftp,ssh=" + program + ":x",
		"rclone::webdav,url='http://127.0.0.1:1',bearer_token_command=" + program + ":x",
		"rclone:nas,ssh=" + program + ":x",
		"rclone:--password-command=" + program + ":x",
		"rclone::local:" + c.Path("drive"),
		"sftp://-oProxyCommand=program/x",
		"sftp://-oProxyCommand=" + url.PathEscape(program) + "@host/x",
		"sftp://" + url.PathEscape("$("+program+")") + "@host/x",
	}

	for kind, keys := range map[string][]string{"": nil, "bucket": {"", ""}, "server": nil, "rclone": nil, "folder": nil} {
		u.startFlow("target add")
		if kind != "" {
			u.answerWith(kind)
		}
		if kind == "bucket" {
			u.answerWith("other")
		}
		for _, address := range addresses {
			if kind == "" {
				address = url.QueryEscape("typed:" + address)
			}
			u.answerWith(append([]string{address}, keys...)...)
			if _, err := os.Stat(program + ".ran"); err == nil || signed.Load() {
				t.Fatalf("%s %s has started the program, or has got the key", kind, address)
			}
			u.checkText(`role="alert"`, `id="answer"`)
		}
		u.cancel()
	}

	// The web UI accepts a remote that the user has set up in rclone.
	u.startFlow("target add")
	u.answerWith("rclone")
	u.answerWith("rclone:my drive-2:" + c.Path("drive"))
	u.checkText(`Backups now also go to "drive"`)
}

var (
	keyLine     = regexp.MustCompile(`\b\w{4}-\w{4}-\w{4}-\w{4}\b`)
	sheetNumber = regexp.MustCompile(`\b\d{3} ?\d{3}\s*$`)
)

// readSheet returns the lines of the key and the number on a printed sheet.
func readSheet(t *testing.T, pdf string) (lines []string, number string) {
	t.Helper()
	need.Programs(t, "pdftotext")
	printed, problems, _ := testuser.New(t).Pipe(pdf, "pdftotext", "-layout", "-", "-")
	lines = keyLine.FindAllString(printed, -1)
	number = strings.TrimSpace(sheetNumber.FindString(printed))
	if len(lines) != 4 || number == "" {
		t.Fatalf("the sheet says\n%s%s", printed, problems)
	}
	return lines, number
}

// printSheet answers the screen "Print the sheet".
func (u *remoteUser) printSheet() (lines []string) {
	u.t.Helper()
	resp, err := u.client.Get(u.base + u.paperLink())
	testfiles.Must(u.t, err)
	lines, number := readSheet(u.t, readBody(u.t, resp))
	u.answerWith(lines[2], number)
	return lines
}

// Each flow that the service offers starts. The key's flows run to their end, and only showing the key is reported.
func TestOfferedFlows(t *testing.T) {
	need.Slow(t)
	messages := make(chan string, 100)
	webhook := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var m notify.Message
		if json.NewDecoder(r.Body).Decode(&m) == nil && m.Event == string(notify.Alert) {
			messages <- m.Text
		}
	}))
	defer webhook.Close()

	c, u := runningService(t, testuser.AtNoon)
	c.Sh(`umask 077; echo ` + webhook.URL + ` >webhook
		printf '\n[notify.webhook]\nurl_file = "~/webhook"\n' >>.config/coffer/coffer.toml
		coffer config test || true`)
	u.startFlow("key print")
	u.answerWith("print")
	lines := u.printSheet()
	u.checkText("<h1>Your recovery sheet is ready")

	u.startFlow("key try")
	var typed []string
	for _, label := range regexp.MustCompile(`>Line (\d)\b[^<]*</label>`).FindAllStringSubmatch(u.page, -1) {
		typed = append(typed, lines[label[1][0]-'1'])
	}
	u.answerWith(typed...)
	u.checkText("<h1>Correct")

	for command, want := range map[string]string{
		"password":     `id="answer"`,
		"friends join": `id="answer"`,
		"target edit":  "your backups use none",
		"recover":      "has its key",
		"heirs":        "</h1>",
	} {
		u.startFlow(command)
		u.checkText(want, "!ran into a bug")
		u.cancel()
	}

	const alert = "Your recovery sheet was shown in a browser"
	testuser.Eventually(t, "the webhook", func() bool { return len(messages) > 0 })
	want := regexp.MustCompile(alert + ` today \d\d:\d\d\. If that was not you: coffer key replace$`)
	if got := <-messages; !want.MatchString(got) {
		t.Errorf("the webhook has got %q", got)
	}
	u.waitForText("/activity", alert)
	if n := strings.Count(u.page, "in a browser"); n != 1 || strings.Contains(c.Read(".service.log"), lines[0]) {
		t.Errorf("%d alerts, and the log:\n%s", n, c.Read(".service.log"))
	}
}

func TestRemoveTargetInService(t *testing.T) {
	need.Slow(t)
	c, u := runningService(t)
	c.Sh("mkdir second; coffer target add ~/second")
	u.waitForText("/settings/place?name=second", `/flow/start?arg=second" name="flow" value="target remove"`)
	removes := func(name, answer string) {
		u.submitAndWait("/flow/start?arg="+name, url.Values{"flow": {"target remove"}})
		u.answerWith(answer)
	}

	removes("second", "no")
	u.checkText("<h1>Backups still go to")
	removes("second", "yes")
	u.checkText("<h1>Nothing is backed up to")
	u.waitForText("/activity", "A backup target was changed in a browser")
	removes("first", "yes")
	u.checkText("is the only place", `value="target add"`)
}

func TestResumeRulesInService(t *testing.T) {
	need.Slow(t)
	c, u := runningService(t)
	ctx, address := t.Context(), testuser.FreeAddress(t)
	c.Must("coffer", "pause")
	u.startFlow("s3 on")
	u.answerWith(strings.TrimPrefix(address, "127.0.0.1:"))
	u.startFlow("s3 add")
	u.answerWith("logs")
	u.answerWith("yes")
	key := credentials.NewStaticV4("logs", u.find(`Secret key</dt><dd><code>([^<]+)`), "")
	u.answerWith()
	app, err := minio.New(address, &minio.Options{Creds: key, Region: "us-east-1"})
	testfiles.Must(t, err)

	rule := lifecycle.Rule{Status: "Enabled", Expiration: lifecycle.Expiration{Days: 30}}
	testfiles.Must(t, app.SetBucketLifecycle(ctx, "logs", &lifecycle.Configuration{Rules: []lifecycle.Rule{rule}}))
	for i := range 16 {
		_, err := app.PutObject(ctx, "logs", fmt.Sprint(i), strings.NewReader(fmt.Sprint(100+i)), 3, minio.PutObjectOptions{})
		testfiles.Must(t, err)
	}
	c.Must("coffer", "backup", "/s3/logs")
	for i := range 15 {
		testfiles.Must(t, app.RemoveObject(ctx, "logs", fmt.Sprint(i), minio.RemoveObjectOptions{}))
	}
	c.Must("coffer", "backup", "/s3/logs")

	u.waitForText("/", `/flow/start?arg=logs" name="flow" value="resume expiry"`)
	u.checkText("are on hold", "15 files deleted in", "Resume the rules")
	u.submitAndWait("/flow/start?arg=logs", url.Values{"flow": {"resume expiry"}})
	u.checkText("no longer wait for you")
	u.submit("/flow/leave", nil)
	u.waitForText("/", "has set a lifecycle rule")
	u.checkText("!are on hold", "!15 files deleted in")
}

func TestCheckAndNewKeyInService(t *testing.T) {
	need.Slow(t)
	c, u := runningService(t)
	u.startFlow("check")
	u.answerWith("full")
	u.checkText("<h1>Your backups are intact")

	c.Sh("rm first/repo/*/packs/*/*; rm -rf first/repo/*/parity")
	u.startFlow("check")
	u.answerWith("quick")
	u.checkText("<h1>Some backups are damaged", `value="check"`, "!packs/")

	u.startFlow("key replace")
	u.answerWith("no")
	u.checkText("<h1>You keep your current key")
	u.startFlow("key replace")
	u.answerWith("yes")
	u.answerWith("print")
	u.printSheet()
	u.checkText("<h1>Your new key is ready")
	u.waitForText("/activity", "A new key was shown in a browser")
}

// An invitation and a try of the password run to their end in the service. The secrets are reported, but not logged.
func TestPasswordInService(t *testing.T) {
	need.Slow(t)
	c, u := runningServiceWithDisk(t)
	u.startFlow("friends join")
	u.answerWith(testvault.New(t, 1).Invite())
	password := u.find(`Six words</dt><dd><code>([^<]+)`)
	u.answerWith(password, password)
	u.checkText("<h1>Your invitation is accepted", "Your password is ready", "!"+password)

	u.startFlow("password card")
	u.checkText("Keep a copy of your card")
	u.answerWith("write")
	code := u.find(`Code</dt><dd><code>([^<]+)`)
	u.answerWith()
	u.answerWith(code)
	u.checkText("<h1>Your card is ready", "!"+code)

	u.startFlow("password try")
	u.answerWith(password)
	u.checkText("<h1>Correct")

	u.waitForText("/activity", "Your card or a new password was shown in a browser")
	if log := c.Read(".service.log"); strings.Contains(log, password) || strings.Contains(log, code) {
		t.Errorf("the log contains a secret:\n%s", log)
	}
}

func TestFailedStartIsNotDone(t *testing.T) {
	need.Slow(t)
	c := newTestMachine(t)
	c.Sh(`mkdir docs .place; touch .broken`)
	u := c.signIn()
	u.waitForText("/flow", "Welcome to coffer")
	u.answerWith("setup")
	u.answerWith("some")
	u.answerWith("~/docs")
	u.answerWith("folder")
	u.answerWith("~/.place")
	u.answerWith("print")
	u.printSheet()
	u.checkText("<h1>Not finished", "did not start", "!"+string(icons["ok"]))

	u.submit("/flow/leave", url.Values{"id": {u.id()}})
	u.checkText("cannot show your backups", "did not start")
	c.Sh("rm .broken")
	if resp := u.submit("/flow/leave", url.Values{"id": {u.id()}}); resp.Header.Get("Refresh") == "" {
		t.Error(u.page)
	}
}

func TestSetupAndRecoveryInChromium(t *testing.T) {
	b := newTab(t)

	// The browser complains when a process ends.
	b.expectErrors()
	testSetupAndRecovery(t, b)
}

// testSetupAndRecovery sets a machine up, and gets its files back on another one, with the keyboard and the sheet.
func testSetupAndRecovery(t *testing.T, b fullBrowser) {
	disk := testuser.PlugIn(t, "Backup")
	testuser.New(t).Sh(fmt.Sprintf("chown %s %s; chmod 755 %s", nobody, disk.Path, filepath.Dir(disk.Path)))
	lost := newTestMachine(t)
	lost.Sh(`mkdir Documents; echo "Dear Anna" >Documents/letter`)
	replacement := newTestMachine(t)

	p := newKeyboardUser(t, b, "setup")
	link, setup := lost.open()
	p.navigate(link)
	p.waitForScreen("1-welcome", "Welcome to coffer")
	p.choose("Back up this computer")
	p.waitForScreen("2-files", "What should coffer back up?")
	p.choose("All my files")
	p.waitForScreen("3-place", "Where should the backups go?")
	p.choose("Backup")
	p.waitForScreen("4-sheet", "Make your recovery sheet")
	p.choose("Print it")
	p.waitForScreen("5-print", "Print the sheet")
	lines, number := readSheet(t, p.download(".paper"))
	p.goTo("Line 3")
	p.send(lines[2] + "\r" + number)
	p.waitForScreen("6-overview", "Everything is backed up")
	p.checkClicks("the setup", 6)
	if status := setup.Wait(); status != 0 {
		t.Errorf("the setup has ended with %d:\n%s", status, setup.Log())
	}
	lost.stopService()

	p.prefix = "recover"
	link, _ = replacement.open()
	p.navigate(link)
	p.waitForScreen("", "Welcome to coffer")
	p.choose("Get my files back")
	p.waitForScreen("1-way", "How can you open the backups?")
	p.choose("My recovery sheet")
	p.waitForScreen("2-key", "Line 4")
	p.send(strings.Join(lines, "\r"))
	p.waitForScreen("3-stolen", "Was the old computer stolen?")
	p.choose("No")
	p.waitForScreen("4-files", "Put your files back now?")
	p.choose("Put my files back")
	p.waitForScreen("5-done", "Your files are back")
	p.choose("Show my backups")
	p.waitForScreen("", "Everything is backed up")
	p.checkClicks("a new computer", 6)
	if got := replacement.Read("Documents/letter"); got != "Dear Anna\n" {
		t.Errorf("the letter contains %q", got)
	}
}
