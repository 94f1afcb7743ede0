//go:build linux

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"

	"coffer/internal/durable"
	"coffer/internal/servicectl"
)

// tpmDropIn is the systemd drop-in that gives the sandboxed service access to one TPM.
const tpmDropIn = "/etc/systemd/system/" + unitName + ".d/tpm.conf"

func systemctl(ctx context.Context, args ...string) error {
	return servicectl.Run(ctx, "systemctl", args...)
}

// checkUnit returns an error if systemd has no unit for the server, as after "go install". It explains why a
// command of systemctl has failed, and returns nil if it cannot.
func checkUnit(ctx context.Context) error {
	state, err := exec.CommandContext(ctx, "systemctl", "show", "--value", "--property=LoadState", unitName).Output()
	if err != nil || strings.TrimSpace(string(state)) != "not-found" {
		return nil
	}
	return withHint(errors.New("the server cannot start, because its systemd unit, "+unitName+", is not installed"),
		"install the package coffer-vault, or type in coffer's source folder: make && sudo make install")
}

// printedError matches what [printError] prints: an error, and perhaps its hint.
var printedError = regexp.MustCompile(`(?m)^! (.+)(?:\n  (.+))?`)

// startError explains why the service failed to start. It returns the last error that the service has logged to the
// systemd journal since the given time. If there is none, it returns the original failure with a hint to check the
// journal.
func startError(ctx context.Context, failure error, startedAt time.Time) error {
	const seeJournal = "see: journalctl -u " + unitName

	// Without the journal, the user still gets the original error.
	_ = exec.CommandContext(ctx, "journalctl", "--sync").Run()
	since := fmt.Sprintf("--since=@%d", startedAt.Unix())
	journal, _ := exec.CommandContext(ctx, "journalctl", "--unit", unitName, "--output=cat", since).Output()

	printed := printedError.FindAllStringSubmatch(string(journal), -1)
	if len(printed) == 0 {
		return withHint(failure, seeJournal)
	}
	last := printed[len(printed)-1]
	return withHint(errors.New(last[1]), cmp.Or(last[2], seeJournal))
}

// grantTPM lets the service use a TPM from its next start on. It does nothing if the device does not exist.
func grantTPM(ctx context.Context, device string) error {
	// The service can write its settings, so it must not be able to choose another device, or add lines to its unit.
	if !managedTPM.MatchString(device) {
		return fmt.Errorf("%s specifies %q, which is not a TPM", settingsFile(defaultDir), device)
	}

	info, err := os.Stat(device)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	text := "# Written by \"coffer-vault up\", because the keys of this server are in a TPM.\n" +
		"[Service]\n" +
		"BindPaths=-" + device + "\n" +
		"DeviceAllow=" + device + " rw\n"

	// Add the service to the device's group, unless that is root, which would grant more than TPM access.
	gid := info.Sys().(*syscall.Stat_t).Gid
	if group, err := user.LookupGroupId(fmt.Sprint(gid)); err == nil && gid != 0 {
		text += "SupplementaryGroups=" + group.Name + "\n"
	}

	if err := durable.MkdirAll(filepath.Dir(tpmDropIn), 0o755); err != nil {
		return err
	}
	if err := durable.WriteFile(tpmDropIn, []byte(text), 0o644); err != nil {
		return err
	}
	return systemctl(ctx, "daemon-reload")
}

// revokeTPM undoes [grantTPM].
func revokeTPM(ctx context.Context) error {
	err := os.Remove(tpmDropIn)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return systemctl(ctx, "daemon-reload")
}
