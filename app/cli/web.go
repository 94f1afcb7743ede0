package cli

import (
	"context"
	"errors"
	"fmt"
	"html"
	"net/url"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"coffer/app/install"
	"coffer/app/op"
	"coffer/app/targets"
	"coffer/app/web"
	"coffer/daemon/service"
	"coffer/internal/config"
	"coffer/internal/durable"
	"coffer/internal/human"
	"coffer/internal/safepath"
	"coffer/machine"
)

// webResult is the output of "web" with --json.
type webResult struct {
	URL string `json:"url"` // works once, within five minutes
}

func (c *cli) webCommand() *cobra.Command {
	var onlyPrint bool
	var f fromFlags
	withMachine := c.withMachineOrReadOnly(&f, c.withSessionGaps(func(ctx context.Context, m *machine.Machine, _ []string) error {
		if f.Target != "" || f.Host != "" {
			err := op.Usagef("--target and --from are for a computer that is not set up")
			return withHint(err, "The web UI shows all targets and computers: coffer web")
		}
		return c.web(ctx, m, onlyPrint)
	}))

	cmd := &cobra.Command{
		Use:   "web",
		Short: "Open the web UI",
		Long: `Open the web UI in a browser, as the desktop icon does, starting the service if necessary. If
this computer is not set up yet, the web UI offers setup and recovery, unless you are root.

In a terminal, the command also prints a single-use link that expires after five minutes and
signs out all other browsers. If your browser cannot resolve the link's .localhost host name,
use 127.0.0.1 instead. On a computer without a desktop, it also prints the "ssh -L" command
that makes the link work on your own computer.

On a computer that is not set up, --target or a flag that supplies the key starts a read-only
session, which runs until you press Ctrl-C and leaves no key or settings behind.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			namesBackups := f.Target != "" || f.Host != "" || f.readOnly.HasKey() || f.readOnly.AsOf != ""

			// Root does not run flows in the web UI, because the browser belongs to an unprivileged user.
			if namesBackups || c.json || os.Geteuid() == 0 {
				return withMachine(cmd, args)
			}
			return c.webOrWizard(cmd.Context(), f.readOnly.Login, onlyPrint)
		},
	}
	addFromFlags(cmd, &f.Query)
	addKeyFlags(cmd, &f.readOnly)
	cmd.Flags().BoolVar(&onlyPrint, "print", false, "print the link without opening a browser")
	return cmd
}

// webOrWizard opens the web UI in a browser, or only prints its link if onlyPrint is set. It connects to a setup
// wizard that is already running, if any, and otherwise to the service.
//
// This process serves the setup and recovery wizard itself in two cases: the machine is not set up, or the service
// fails to start and there is no terminal in which to show the error.
func (c *cli) webOrWizard(ctx context.Context, login targets.Login, onlyPrint bool) error {
	links, err := service.SetupLoginLinks(ctx, config.DefaultStateDir())
	if err == nil {
		return c.showLink(ctx, links, onlyPrint)
	}

	if install.IsSetUp(c.session) {
		links, err := install.ServiceLoginLinks(ctx, c.session)
		if err == nil {
			return c.showLink(ctx, links, onlyPrint)
		}

		// Without a terminal, only the web UI can show the error.
		if !c.fromIcon(onlyPrint) {
			return err
		}
	}

	return web.ServeWizard(ctx, c.session, login, func(links service.LoginLinks) error {
		c.note("Continue in the browser. Ctrl-C here stops the web UI.")
		return c.showLink(ctx, links, onlyPrint)
	})
}

// web opens the web UI for m. In a read-only session, this process serves it until ctx is done.
func (c *cli) web(ctx context.Context, m *machine.Machine, onlyPrint bool) error {
	if m.ReadOnly != nil {
		return web.ServeReadOnly(ctx, m, 0, func(links service.LoginLinks) error {
			c.note("The web UI runs until you press Ctrl-C here.")
			return c.showLink(ctx, links, onlyPrint)
		})
	}

	links, err := install.ServiceLoginLinks(ctx, c.session)
	if err != nil {
		return err
	}
	return c.showLink(ctx, links, onlyPrint)
}

// fromIcon reports whether coffer was probably launched from its desktop icon: there is a desktop, but standard
// output is not a terminal. Output then goes to the desktop's log instead of to the user.
func (c *cli) fromIcon(onlyPrint bool) bool {
	hasBrowser := service.RunsAtLogin || op.HasDesktop()
	return hasBrowser && !onlyPrint && !c.json && !isTerminal(c.out)
}

// showLink prints a login link for the web UI and, unless onlyPrint is set, opens it in a browser. When launched from
// the icon it prints nothing, to keep the secret link out of logs.
func (c *cli) showLink(ctx context.Context, links service.LoginLinks, onlyPrint bool) error {
	if c.fromIcon(onlyPrint) {
		if err := openWebUI(ctx, links); err != nil {
			return withHint(fmt.Errorf("opening a browser: %w", err), "To get a link instead: coffer web --print")
		}
		return nil
	}

	connection := os.Getenv("SSH_CONNECTION")
	remote := !op.HasDesktop() && (connection != "" || (!service.RunsAtLogin && isTerminal(c.out)))
	if remote {
		tunnel, err := tunnelFor(links.Secret, connection)
		if err != nil {
			return err
		}
		c.note("To reach the web UI from your own computer, run this there and leave it running:\n\n  %s\n\n"+
			"Then open this link in your browser. It works once, within five minutes:\n", tunnel)
	}

	c.printText("%s", links.Secret)
	if !remote && !onlyPrint && !c.json && isTerminal(c.out) {
		err := openWebUI(ctx, links)
		if err != nil {
			c.note("Open the link in a browser.")
		}
	}
	return c.emitJSON(webResult{links.Secret})
}

// tunnelFor returns the ssh command that forwards the port of link to this machine. connection is the value of
// SSH_CONNECTION, "CLIENT PORT SERVER PORT"; sudo removes it, and the command then uses the host name.
func tunnelFor(link, connection string) (string, error) {
	page, err := url.Parse(link)
	if err != nil {
		return "", errors.New("the service has sent an invalid link") // err would show the secret
	}

	// If the port is taken on the client, ssh must fail. Otherwise, the browser would give the link to whoever has it.
	command := fmt.Sprintf("ssh -N -o ExitOnForwardFailure=yes -L %[1]s:127.0.0.1:%[1]s", page.Port())

	host, err := os.Hostname()
	if err != nil {
		host = "HOST"
	}
	if fields := strings.Fields(connection); len(fields) == 4 {
		host = fields[2]
		if fields[3] != "22" {
			command += " -p " + human.ShellWord(fields[3])
		}
	}

	login := os.Getenv("SUDO_USER")
	if me, err := user.Current(); login == "" && err == nil {
		login = me.Username
	}
	if login != "" {
		host = human.ShellWord(login) + "@" + host
	}
	return command + " " + host, nil
}

// openWebUI opens the web UI in a browser without passing the secret link as a command-line argument, which other
// users could see.
func openWebUI(ctx context.Context, links service.LoginLinks) error {
	// Prefer a link, because Ubuntu's sandboxed browsers cannot read coffer's files.
	if links.UserBound != "" {
		if !op.HasDesktop() {
			return errNoDesktop
		}
		return launch(ctx, "xdg-open", links.UserBound)
	}

	// There is no user-bound link, so redirect to the secret one from a private file.
	redirect := []byte(`<!doctype html><meta charset="utf-8"><title>coffer</title>` +
		`<meta http-equiv="refresh" content="0; url=` + html.EscapeString(links.Secret) + `">`)
	if service.RunsAtLogin {
		// These systems have no in-memory directory, but the link expires quickly.
		return showFile(ctx, filepath.Join(config.DefaultStateDir(), "login.html"), redirect)
	}
	_, err := openFile(ctx, "login.html", redirect)
	return err
}

var errNoDesktop = errors.New("there is no desktop")

// openFile opens secret content in the desktop's default viewer, through an in-memory file that only this user can
// read. Call remove once the viewer has read it.
func openFile(ctx context.Context, name string, content []byte) (remove func(), err error) {
	if !op.HasDesktop() {
		return func() {}, errNoDesktop
	}
	file := filepath.Join(os.Getenv("XDG_RUNTIME_DIR"), "coffer", name)
	// The file disappears with the session in any case.
	remove = func() { _ = safepath.Remove(file) }
	return remove, showFile(ctx, file, content)
}

// showFile writes a file that only this user can read and opens it in the desktop's default viewer.
func showFile(ctx context.Context, file string, content []byte) error {
	if err := safepath.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}
	if err := durable.WriteFile(file, content, 0o600); err != nil {
		return err
	}

	switch runtime.GOOS {
	case "windows":
		return launch(ctx, "rundll32", "url.dll,FileProtocolHandler", file)
	case "darwin":
		return launch(ctx, "open", file)
	}
	return launch(ctx, "xdg-open", file)
}

// launchTime is how long [launch] waits for the failure of a program.
const launchTime = 5 * time.Second

// launch starts a desktop opener such as xdg-open and waits up to launchTime to see whether it fails. If the opener
// is still running by then, launch leaves it running and returns nil. xdg-open may live as long as the browser, so it
// must neither block coffer nor be killed when coffer exits.
func launch(ctx context.Context, name string, args ...string) error {
	cmd := exec.Command(name, args...)
	detachSession(cmd)
	if err := cmd.Start(); err != nil {
		return err
	}

	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	select {
	case err := <-ended:
		return err
	case <-time.After(launchTime):
		return nil
	case <-ctx.Done():
		return nil
	}
}
