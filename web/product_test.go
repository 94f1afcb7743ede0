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

	"coffer/internal/notify"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testminio"
	"coffer/test/testuser"
	"coffer/test/testvault"
)

// These tests run the real program with its real flows, as an ordinary user.

// computer is a machine whose commands run as the user nobody.
type computer struct {
	*testuser.Machine
	t *testing.T
}

const nobody = "65534"

// playSystemd makes coffer find a systemd, and then runs a command as nobody. It needs a mount namespace.
const playSystemd = `mount -t tmpfs none /run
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

func newComputer(t *testing.T) *computer {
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
	m.Enter = []string{"unshare", "--mount", "--propagation", "slave", "sh", "-ec", playSystemd, "sh"}

	c := &computer{m, t}
	t.Cleanup(c.stopService)
	return c
}

// stopService ends the service that systemctl has started.
func (c *computer) stopService() {
	c.Sh(`for pid in $(cat .service.pid 2>/dev/null); do
			kill $pid 2>/dev/null || true
		done
		rm -f .service.pid
		state=.local/state/coffer; [ ! -d $state ] || flock $state/daemon.lock true`)
}

// open does what the icon does, and returns the link.
func (c *computer) open() (link string, p *testuser.Process) {
	c.t.Helper()
	p = c.Start("coffer", "web", "--print")
	pattern := regexp.MustCompile(`(http://\S+)\n`)
	testuser.Eventually(c.t, "a link", func() bool { return p.Ended() || pattern.MatchString(p.Log()) })
	found := pattern.FindStringSubmatch(p.Log())
	if found == nil {
		c.t.Fatal(p.Log())
	}
	return found[1], p
}

// signIn opens the page without a browser.
func (c *computer) signIn() *remoteUser {
	c.t.Helper()
	link, _ := c.open()
	at, err := url.Parse(link)
	testfiles.Must(c.t, err)

	jar, _ := cookiejar.New(nil)
	u := &remoteUser{user: user{t: c.t}, client: &http.Client{Jar: jar}, base: "http://127.0.0.1:" + at.Port()}
	resp := u.submit("/login", url.Values{"token": {at.Fragment}})
	u.base = resp.Request.URL.String()[:len(u.base)+len(newAccess(0, nil).root)]
	return u
}

// remoteUser uses the page of another process.
type remoteUser struct {
	user
	client *http.Client
	base   string // with the root
}

func (u *remoteUser) keep(resp *http.Response, err error) *http.Response {
	u.t.Helper()
	testfiles.Must(u.t, err)
	u.page = html.UnescapeString(text(u.t, resp))
	return resp
}

func (u *remoteUser) submit(view string, form url.Values) *http.Response {
	u.t.Helper()
	return u.keep(u.client.PostForm(u.base+view, form))
}

// waitsFor loads a view until it contains a text.
func (u *remoteUser) waitsFor(view, text string) {
	u.t.Helper()
	testuser.Retry(u.t, text, func() error {
		u.keep(u.client.Get(u.base + view))
		if !strings.Contains(u.page, text) {
			return fmt.Errorf("the page says\n%s", u.page)
		}
		return nil
	})
}

// sends posts a form, and waits for the next question or the last screen.
func (u *remoteUser) sends(view string, form url.Values) {
	u.t.Helper()
	u.submit(view, form)
	testuser.Eventually(u.t, "the end of the work", func() bool {
		u.keep(u.client.Get(u.base + "/flow"))
		return !strings.Contains(u.page, `id="work"`)
	})
}

func (u *remoteUser) starts(command string) { u.sends("/flow/start", url.Values{"flow": {command}}) }

func (u *remoteUser) answers(values ...string) {
	u.sends("/flow", url.Values{"id": {u.id()}, "value": values})
}

func (u *remoteUser) cancels() { u.sends("/flow", url.Values{"id": {u.id()}, "stop": {"1"}}) }

// runningService returns a user who has signed in at a service with a first backup.
func runningService(t *testing.T, env ...string) (*computer, *remoteUser) {
	t.Helper()
	c := newComputer(t)
	c.Env = append(c.Env, env...)
	c.Sh(`mkdir docs first; echo "Dear Anna" >docs/letter
		coffer setup --yes --folder docs --target ~/first --paper-key ~/key`)
	u := c.signIn()
	u.waitsFor("/", "Everything is backed up")
	return c, u
}

// Each linked folder takes one click, and only then is everything backed up.
func TestLinkedFolders(t *testing.T) {
	need.Slow(t)
	c, u := runningService(t)
	c.Sh("mkdir -p disk/Pictures disk/Videos; echo cat >disk/Pictures/cat; ln -s ~/disk/Pictures ~/disk/Videos docs")
	c.Must("coffer", "backup")

	u.waitsFor("/", "Pictures is not backed up")
	u.sees("!Everything is backed up", "!Try again", `/folders/add" name="path" value="~/docs/Pictures"`)
	u.sends("/folders/add", url.Values{"path": {"~/docs/Pictures"}})
	u.waitsFor("/", "Videos is not backed up")
	u.sees("!Everything is backed up", "!Pictures is not", `/dismiss/folder" name="path" value="~/docs/Videos"`)
	u.sends("/dismiss/folder", url.Values{"path": {"~/docs/Videos"}})
	u.waitsFor("/", "Everything is backed up")
}

// A bucket is added on the page. Later, it refuses the access key. The page says so, and a new key repairs it.
func TestRefusedKey(t *testing.T) {
	need.Slow(t)
	server := testminio.Start(t)
	c, u := runningService(t)
	u.starts("target add")
	u.answers("bucket")
	u.answers(server.Endpoint+"/refused-key", server.Access, "a-wrong-secret")
	u.sees("Check the access key", "!a-wrong-secret")
	u.answers(server.Endpoint+"/refused-key", server.Access, server.Secret)
	u.sees("it does not list your online storage")
	u.answers("print")
	u.printsSheet()
	u.sees(`<h1>Backups now also go to "`)
	u.waitsFor("/activity", "A backup target was changed in a browser")
	c.Must("coffer", "backup")

	c.stopService()
	c.Sh(`echo revoked-by-the-owner >"$(ls .config/coffer/secrets/refused-key-*.secret-key)"; echo Ben >>docs/letter`)
	u = c.signIn()
	u.waitsFor("/", "The access key was rejected.")
	u.sees(`value="target edit"`)
	u.starts("target edit")
	u.answers(server.Access, server.Secret)
	u.sees("<h1>coffer uses the new access key")
	u.waitsFor("/", "Everything is backed up")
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
		u.starts("target add")
		if kind != "" {
			u.answers(kind)
		}
		for _, address := range addresses {
			if kind == "" {
				address = url.QueryEscape("typed:" + address)
			}
			u.answers(append([]string{address}, keys...)...)
			if _, err := os.Stat(program + ".ran"); err == nil || signed.Load() {
				t.Fatalf("%s %s has started the program, or has got the key", kind, address)
			}
			u.sees(`role="alert"`, `id="answer"`)
		}
		u.cancels()
	}

	// The page accepts a remote that the user has set up in rclone.
	u.starts("target add")
	u.answers("rclone")
	u.answers("rclone:my drive-2:" + c.Path("drive"))
	u.sees(`Backups now also go to "drive"`)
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

// printsSheet answers the screen "Print the sheet".
func (u *remoteUser) printsSheet() (lines []string) {
	u.t.Helper()
	resp, err := u.client.Get(u.base + u.paperLink())
	testfiles.Must(u.t, err)
	lines, number := readSheet(u.t, text(u.t, resp))
	u.answers(lines[2], number)
	return lines
}

// Each flow that the service offers begins. The key's flows run to their end, and only showing the key is reported.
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
	u.starts("key print")
	u.answers("print")
	lines := u.printsSheet()
	u.sees("<h1>Your recovery sheet is ready")

	u.starts("key try")
	var typed []string
	for _, label := range regexp.MustCompile(`>Line (\d)\b[^<]*</label>`).FindAllStringSubmatch(u.page, -1) {
		typed = append(typed, lines[label[1][0]-'1'])
	}
	u.answers(typed...)
	u.sees("<h1>Correct")

	for command, want := range map[string]string{
		"password":     `id="answer"`,
		"friends join": `id="answer"`,
		"target edit":  "your backups use none",
		"recover":      "has its key",
		"heirs":        "</h1>",
	} {
		u.starts(command)
		u.sees(want, "!ran into a bug")
		u.cancels()
	}

	const alert = "Your key was shown in a browser"
	testuser.Eventually(t, "the webhook", func() bool { return len(messages) > 0 })
	want := regexp.MustCompile(alert + ` today \d\d:\d\d\. If that was not you: coffer key replace$`)
	if got := <-messages; !want.MatchString(got) {
		t.Errorf("the webhook has got %q", got)
	}
	u.waitsFor("/activity", alert)
	if n := strings.Count(u.page, "in a browser"); n != 1 || strings.Contains(c.Read(".service.log"), lines[0]) {
		t.Errorf("%d alerts, and the log:\n%s", n, c.Read(".service.log"))
	}
}

func TestRemoveTargetInService(t *testing.T) {
	need.Slow(t)
	c, u := runningService(t)
	c.Sh("mkdir second; coffer target add ~/second")
	u.waitsFor("/settings/place?name=second", `/flow/start?arg=second" name="flow" value="target remove"`)
	removes := func(name, answer string) {
		u.sends("/flow/start?arg="+name, url.Values{"flow": {"target remove"}})
		u.answers(answer)
	}

	removes("second", "no")
	u.sees("<h1>Backups still go to")
	removes("second", "yes")
	u.sees("<h1>Nothing is backed up to")
	u.waitsFor("/activity", "A backup target was changed in a browser")
	removes("first", "yes")
	u.sees("is the only place", `value="target add"`)
}

func TestCheckAndNewKeyInService(t *testing.T) {
	need.Slow(t)
	c, u := runningService(t)
	u.starts("check")
	u.answers("full")
	u.sees("<h1>Your backups are intact")

	c.Sh("rm first/repo/*/packs/*/*; rm -rf first/repo/*/parity")
	u.starts("check")
	u.answers("quick")
	u.sees("<h1>Some backups are damaged", `value="check"`, "!packs/")

	u.starts("key replace")
	u.answers("no")
	u.sees("<h1>You keep your current key")
	u.starts("key replace")
	u.answers("yes")
	u.answers("print")
	u.printsSheet()
	u.sees("<h1>Your new key is ready")
	u.waitsFor("/activity", "A new key was shown in a browser")
}

// An invitation and a try of the password run to their end in the service. The secrets are reported, but not logged.
func TestPasswordInService(t *testing.T) {
	need.Slow(t)
	c, u := runningService(t)
	u.starts("friends join")
	u.answers(testvault.New(t, 1).Invite())
	password := u.find(`Six words</dt><dd><code>([^<]+)`)
	u.answers(password, password)
	u.sees("<h1>Your invitation is accepted", "Your password is ready", "!"+password)

	u.starts("password")
	u.answers("card")
	u.sees("Put your card on paper")
	u.answers("write")
	code := u.find(`Code</dt><dd><code>([^<]+)`)
	u.answers()
	u.answers(code)
	u.sees("<h1>Your card is ready", "!"+code)

	u.starts("password")
	u.answers("try")
	u.answers(password)
	u.sees("<h1>Correct")

	u.waitsFor("/activity", "Your card or a new password was shown in a browser")
	if log := c.Read(".service.log"); strings.Contains(log, password) || strings.Contains(log, code) {
		t.Errorf("the log contains a secret:\n%s", log)
	}
}

func TestFailedStartIsNotDone(t *testing.T) {
	need.Slow(t)
	c := newComputer(t)
	c.Sh(`mkdir docs .place; touch .broken`)
	u := c.signIn()
	u.waitsFor("/flow", "Welcome to coffer")
	u.answers("setup")
	u.answers("some")
	u.answers("~/docs")
	u.answers("folder")
	u.answers("~/.place")
	u.answers("print")
	u.printsSheet()
	u.sees("<h1>Not finished", "did not start", "!"+string(icons["ok"]))

	u.submit("/flow/leave", url.Values{"id": {u.id()}})
	u.sees("cannot show your backups", "did not start")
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

// testSetupAndRecovery sets a computer up, and gets its files back on another one, with the keyboard and the sheet.
func testSetupAndRecovery(t *testing.T, b fullBrowser) {
	disk := testuser.PlugIn(t, "Backup")
	testuser.New(t).Sh(fmt.Sprintf("chown %s %s; chmod 755 %s", nobody, disk.Path, filepath.Dir(disk.Path)))
	lost := newComputer(t)
	lost.Sh(`mkdir Documents; echo "Dear Anna" >Documents/letter`)
	replacement := newComputer(t)

	p := newPerson(t, b, "setup")
	link, setup := lost.open()
	p.visit(link)
	p.sees("1-welcome", "Welcome to coffer")
	p.chooses("Back up this computer")
	p.sees("2-files", "What should coffer back up?")
	p.chooses("All my files")
	p.sees("3-place", "Where should the backups go?")
	p.chooses("Backup")
	p.sees("4-sheet", "Make your recovery sheet")
	p.chooses("Print it")
	p.sees("5-print", "Print the sheet")
	lines, number := readSheet(t, p.download(".paper"))
	p.goTo("Line 3")
	p.send(lines[2] + "\r" + number)
	p.sees("6-overview", "Everything is backed up")
	p.needed("the setup", 6)
	if status := setup.Wait(); status != 0 {
		t.Errorf("the setup has ended with %d:\n%s", status, setup.Log())
	}
	lost.stopService()

	p.prefix = "recover"
	link, _ = replacement.open()
	p.visit(link)
	p.sees("", "Welcome to coffer")
	p.chooses("Get my files back")
	p.sees("1-way", "How can you open the backups?")
	p.chooses("My recovery sheet")
	p.sees("2-key", "Line 4")
	p.send(strings.Join(lines, "\r"))
	p.sees("3-stolen", "Was the old computer stolen?")
	p.chooses("No")
	p.sees("4-files", "Put your files back now?")
	p.chooses("Put my files back")
	p.sees("5-done", "Your files are back")
	p.chooses("Show my backups")
	p.sees("", "Everything is backed up")
	p.needed("a new computer", 6)
	if got := replacement.Read("Documents/letter"); got != "Dear Anna\n" {
		t.Errorf("the letter contains %q", got)
	}
}
