//go:build unix

package service

import (
	"context"
	"errors"
	"fmt"
	"html"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"coffer/internal/durable"
	"coffer/internal/servicectl"
)

// Only macOS uses this file. Linux compiles it, so that it can be tested.

// launchAgentTemplate is the template for a launchd agent that runs a command at each login. ExitTimeOut leaves time for a
// checkpoint.
const launchAgentTemplate = `<?xml version="1.0" encoding="UTF-8"?>
<!DOCTYPE plist PUBLIC "-//Apple//DTD PLIST 1.0//EN" "http://www.apple.com/DTDs/PropertyList-1.0.dtd">
<plist version="1.0">
<dict>
	<key>Label</key><string>coffer</string>
	<key>ProgramArguments</key><array>%s</array>
	<key>RunAtLoad</key><true/>
	<key>ProcessType</key><string>Background</string>
	<key>ExitTimeOut</key><integer>90</integer>
</dict>
</plist>
`

func agentFile() string { return filepath.Join(os.Getenv("HOME"), "Library/LaunchAgents/coffer.plist") }

// launchdDomain returns launchd's name for the login session of this user.
func launchdDomain() string { return fmt.Sprintf("gui/%d", os.Getuid()) }

// enableAutostart runs this program with args, now and at each login.
func enableAutostart(ctx context.Context, args []string) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	list := ""
	for _, arg := range append([]string{program}, args...) {
		list += "<string>" + html.EscapeString(arg) + "</string>"
	}

	unloadAutostart(ctx)
	if err := errors.Join(disableAutostart(), os.MkdirAll(filepath.Dir(agentFile()), 0o755)); err != nil {
		return err
	}
	if err := durable.WriteFile(agentFile(), fmt.Appendf(nil, launchAgentTemplate, list), 0o644); err != nil {
		return err
	}

	// Try several times, because launchd refuses until it has removed the old agent.
	for range 5 {
		err = servicectl.Run(ctx, "launchctl", "bootstrap", launchdDomain(), agentFile())
		if err == nil {
			break
		}
		time.Sleep(time.Second)
	}
	return err
}

// disableAutostart stops coffer from starting at login.
func disableAutostart() error {
	if err := os.Remove(agentFile()); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// unloadAutostart makes launchd end and forget the agent of this session.
func unloadAutostart(ctx context.Context) {
	_ = servicectl.Run(ctx, "launchctl", "bootout", launchdDomain()+"/coffer") // it may not be loaded
}

// Outdated reports whether the service runs an old copy of this program. Only Windows installs such a copy, so the
// result is always false here.
func Outdated() bool { return false }

// inBackground does nothing on Unix, where launchd sets the service's priority. The Windows version lowers the
// priority of the command.
func inBackground(*exec.Cmd) {}
