package service

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/windows"
	"golang.org/x/sys/windows/registry"

	"coffer/internal/durable"
)

// runKey lists the programs that Windows starts when this user logs in.
const runKey = `Software\Microsoft\Windows\CurrentVersion\Run`

// installedPath returns the path of the copy of coffer.exe that the service runs. The service needs its own copy because
// users may delete the original from their Downloads folder.
func installedPath() string { return filepath.Join(os.Getenv("LocalAppData"), "coffer", "coffer.exe") }

// enableAutostart installs a copy of this executable and runs the copy with args, now and at each login. It also adds coffer
// to the user's Path and the Start menu.
func enableAutostart(_ context.Context, args []string) error {
	if err := install(); err != nil {
		return fmt.Errorf("copying coffer.exe: %w", err)
	}
	if err := addToPath(filepath.Dir(installedPath())); err != nil {
		return fmt.Errorf("adding coffer to the Path variable: %w", err)
	}

	key, _, err := registry.CreateKey(registry.CURRENT_USER, runKey, registry.SET_VALUE)
	if err == nil {
		defer key.Close()
		// Without conhost, a black window would stay open.
		err = key.SetStringValue("coffer",
			"conhost.exe --headless "+windows.ComposeCommandLine(append([]string{installedPath()}, args...)))
	}
	if err != nil {
		return fmt.Errorf("adding coffer to the programs that start at login: %w", err)
	}

	cmd := exec.Command(installedPath(), args...)
	cmd.Dir = filepath.Dir(installedPath()) // nobody can remove the current folder of a process, or its disk
	inBackground(cmd)
	if err := cmd.Start(); err != nil {
		return err
	}

	// This comes last, because the backups do not need it.
	if err := addToMenu(); err != nil {
		return fmt.Errorf("adding coffer to the Start menu: %w", err)
	}
	return nil
}

// disableAutostart stops coffer from starting at login. It keeps the copy of coffer.exe that enableAutostart installed, because
// the user may need it to restore files.
func disableAutostart() error {
	key, err := registry.OpenKey(registry.CURRENT_USER, runKey, registry.SET_VALUE)
	if err == nil {
		defer key.Close()
		err = key.DeleteValue("coffer")
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// unloadAutostart does nothing on Windows, which keeps no record of the programs that it has started at login.
func unloadAutostart(context.Context) {}

// Outdated reports whether this executable is newer than the installed copy that the service runs, in which case
// [Start] replaces the copy. It compares mtimes, which for a release are the time of its commit.
func Outdated() bool {
	_, this, err := executable()
	copied, missing := os.Stat(installedPath())
	return err != nil || missing != nil || this.ModTime().After(copied.ModTime())
}

// executable returns the path and the metadata of the running program.
func executable() (path string, info fs.FileInfo, err error) {
	path, err = os.Executable()
	if err != nil {
		return path, nil, err
	}
	info, err = os.Stat(path)
	return path, info, err
}

// install copies the running executable to the install directory, unless the copy there is up to date. It also copies
// the standalone restore tools, if they are next to the executable.
func install() error {
	if !Outdated() {
		return nil
	}
	path, info, err := executable()
	if err != nil {
		return err
	}
	program, err := os.ReadFile(path)
	if err != nil {
		return err
	}

	to := installedPath()
	dir := filepath.Dir(installedPath())
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := durable.WriteFile(to+".new", program, 0o700); err != nil {
		return err
	}

	// Outdated compares this time.
	if err := os.Chtimes(to+".new", info.ModTime(), info.ModTime()); err != nil {
		return err
	}

	programs := os.DirFS(filepath.Join(filepath.Dir(path), "restore")) // for backup disks
	if _, err := fs.Stat(programs, "restore.sh"); err == nil {
		if err := errors.Join(os.RemoveAll(filepath.Join(dir, "restore")),
			os.CopyFS(filepath.Join(dir, "restore"), programs)); err != nil {
			return err
		}
	}

	// Windows can rename a running program, but not replace it.
	if err := os.Rename(to, to+".old-"+rand.Text()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.Rename(to+".new", to); err != nil {
		return err
	}

	old, _ := fs.Glob(os.DirFS(dir), "coffer.exe.old-*") // the pattern is valid
	for _, name := range old {
		_ = os.Remove(filepath.Join(dir, name)) // if it still runs, the next update removes it
	}
	return nil
}

// addToPath adds dir to the user's PATH, so that "coffer" works in a terminal after the next login.
func addToPath(dir string) error {
	key, _, err := registry.CreateKey(registry.CURRENT_USER, "Environment", registry.QUERY_VALUE|registry.SET_VALUE)
	if err != nil {
		return err
	}
	defer key.Close()
	path, _, err := key.GetStringValue("Path")
	unreadable := err != nil && !errors.Is(err, fs.ErrNotExist)
	if unreadable || slices.Contains(filepath.SplitList(path), dir) {
		return err
	}
	return key.SetExpandStringValue("Path", strings.TrimPrefix(strings.TrimSuffix(path, ";")+";"+dir, ";"))
}

// inBackground gives cmd a low priority, and no window.
func inBackground(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{CreationFlags: windows.CREATE_NO_WINDOW | windows.BELOW_NORMAL_PRIORITY_CLASS}
}
