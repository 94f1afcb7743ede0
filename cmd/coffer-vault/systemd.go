package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strings"
	"syscall"

	"coffer/internal/durable"
)

// tpmDropIn opens the sandbox of the service for one TPM.
const tpmDropIn = "/etc/systemd/system/" + unit + ".d/tpm.conf"

func systemctl(ctx context.Context, args ...string) error {
	out, err := exec.CommandContext(ctx, "systemctl", args...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("systemctl %s: %w: %s", strings.Join(args, " "), err, strings.TrimSpace(string(out)))
	}
	return nil
}

// allowTPM lets the service use a TPM from its next start on. It does nothing if the device does not exist.
func allowTPM(ctx context.Context, device string) error {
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

	// The group root would open more than the TPM.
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

// forbidTPM undoes [allowTPM].
func forbidTPM(ctx context.Context) error {
	err := os.Remove(tpmDropIn)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return systemctl(ctx, "daemon-reload")
}
