package main

import (
	"context"
	"errors"
	"html"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"

	"github.com/spf13/cobra"

	"coffer/machine"
	"coffer/service"
)

// pageLink is the output of "web" with --json.
type pageLink struct {
	URL string `json:"url"` // works once, within five minutes
}

func (a *app) webCommand() *cobra.Command {
	var print bool
	var f fromFlags
	cmd := &cobra.Command{
		Use:   "web",
		Short: "Open the page",
		Long: `Web prints a link to the page and opens it in a browser. The link works once, within five
minutes, and signs all other browsers out. Through a tunnel, use the port of the link on both
sides: ssh -L 9921:127.0.0.1:9921. If your browser does not find the link's host name, which
ends with .localhost, write 127.0.0.1 instead.`,
		RunE: a.onOrVisit(&f, a.withVisitGaps(func(ctx context.Context, m *machine.Machine, _ []string) error {
			if f.Target != "" || f.Host != "" {
				return hint(usagef("--target and --from are for a machine that is not set up"), "The page shows all targets and machines: coffer web")
			}
			return a.web(ctx, m, print)
		})),
	}
	f.addFrom(cmd)
	f.addVisit(cmd)
	cmd.Long += "\nWeb then serves the page itself, for browsing and restoring, until you press Ctrl-C."
	cmd.Flags().BoolVar(&print, "print", false, "only print the link")
	return cmd
}

func (a *app) web(ctx context.Context, m *machine.Machine, print bool) error {
	if m.Visit != nil {
		return service.ServeVisit(ctx, m, 0, func(links service.Links) error {
			a.note("The page works until you press Ctrl-C here.")
			return a.showLink(ctx, m, links, print)
		})
	}

	links, err := service.NewClient(m.Settings.Control).Links(ctx)
	if err != nil {
		return err
	}
	return a.showLink(ctx, m, links, print)
}

// showLink prints a link to the page, and opens the page in a browser unless print is set.
func (a *app) showLink(ctx context.Context, m *machine.Machine, links service.Links, print bool) error {
	a.printText("%s", links.Secret)
	if !print && !a.json && isTerminal(a.out) {
		err := openPage(ctx, m.Settings.StateDir, links)
		if err != nil {
			a.note("Open the link in a browser.")
		}
	}
	return a.answer(pageLink{links.Secret})
}

// openPage opens the page in a browser. All users can see the arguments of a program, so the secret link is never one.
func openPage(ctx context.Context, stateDir string, links service.Links) error {
	// The browsers of Ubuntu run in a sandbox, and cannot read a file of coffer.
	if links.Own != "" {
		if !hasDesktop() {
			return errNoDesktop
		}
		return exec.CommandContext(ctx, "xdg-open", links.Own).Run()
	}

	redirect := []byte(`<!doctype html><meta charset="utf-8"><title>coffer</title>` +
		`<meta http-equiv="refresh" content="0; url=` + html.EscapeString(links.Secret) + `">`)
	if service.AtLogin {
		// These systems have no folder in memory, but the link is soon worthless.
		return showFile(ctx, filepath.Join(stateDir, "login.html"), redirect)
	}
	_, err := openFile(ctx, "login.html", redirect)
	return err
}

var errNoDesktop = errors.New("there is no desktop")

// hasDesktop reports whether this process runs in a session of X11 or Wayland.
func hasDesktop() bool {
	hasDisplay := os.Getenv("DISPLAY") != "" || os.Getenv("WAYLAND_DISPLAY") != ""
	return hasDisplay && os.Getenv("XDG_RUNTIME_DIR") != ""
}

// openFile shows a secret file in the program that the desktop uses for it. The file is only in memory, and only this
// user can read it. Call remove when the program has read the file.
func openFile(ctx context.Context, name string, content []byte) (remove func(), err error) {
	if !hasDesktop() {
		return func() {}, errNoDesktop
	}
	file := filepath.Join(os.Getenv("XDG_RUNTIME_DIR"), "coffer", name)
	remove = func() { _ = os.Remove(file) } // it disappears with the session in any case
	return remove, showFile(ctx, file, content)
}

// showFile writes a file that only this user can read, and opens it in the program that the desktop uses for it.
func showFile(ctx context.Context, file string, content []byte) error {
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}
	if err := os.WriteFile(file, content, 0o600); err != nil {
		return err
	}
	switch runtime.GOOS {
	case "windows":
		return exec.CommandContext(ctx, "rundll32", "url.dll,FileProtocolHandler", file).Run()
	case "darwin":
		return exec.CommandContext(ctx, "open", file).Run()
	}
	return exec.CommandContext(ctx, "xdg-open", file).Run()
}
