package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"coffer/backup/choose"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/durable"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/machine/history"
	"coffer/service"
)

// open reads the settings and the key of this machine.
func (a *app) open() (*machine.Machine, error) {
	m, err := machine.Open(a.configFile, machine.Options{})
	return m, a.explainSettings(err)
}

// openToWrite opens the machine for commands that change a target. If root runs coffer for another user, it
// returns an error, because the service of that user could not read the files that root writes.
func (a *app) openToWrite() (*machine.Machine, error) {
	m, err := a.open()
	if err != nil {
		return nil, err
	}
	if who := otherOwner(m.Settings.StateDir); who != "" {
		return nil, hint(fmt.Errorf("these backups belong to %s, who could not read what root writes", who),
			"sudo -Hu "+who+" coffer ...")
	}
	return m, nil
}

// otherOwner returns the name of the owner of path, if root runs coffer and the owner is another user.
func otherOwner(path string) string {
	uid, _ := durable.OtherOwner(path)
	if uid == 0 {
		return ""
	}
	if of, err := user.LookupId(strconv.Itoa(uid)); err == nil {
		return of.Username
	}
	return strconv.Itoa(uid)
}

// usersWithBackups returns the other users who have set coffer up, if root runs it. The caller of sudo comes first.
func usersWithBackups() (names []string) {
	homes, _ := filepath.Glob("/home/*")
	if caller, err := user.Lookup(os.Getenv("SUDO_USER")); err == nil {
		homes = slices.Insert(homes, 0, caller.HomeDir)
	}
	for _, home := range homes {
		who := otherOwner(filepath.Join(home, ".config/coffer/coffer.toml"))
		if who != "" && !slices.Contains(names, who) {
			names = append(names, who)
		}
	}
	return names
}

// command is what a command does on a machine that is set up.
type command func(ctx context.Context, m *machine.Machine, args []string) error

// on returns a function that opens this machine and calls do.
func (a *app) on(do command) func(*cobra.Command, []string) error { return runWithMachine(a.open, do) }

// onToWrite is like [app.on] for commands that change a target. See [app.openToWrite].
func (a *app) onToWrite(do command) func(*cobra.Command, []string) error {
	return runWithMachine(a.openToWrite, do)
}

func runWithMachine(open func() (*machine.Machine, error), do command) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		m, err := open()
		if err != nil {
			return err
		}
		return do(cmd.Context(), m, args)
	}
}

// fromFlags are the flags that select backups.
type fromFlags struct {
	history.From
	at    string
	visit recoverFlags // for a machine that is not set up
}

// add adds --at, --from and --target to cmd. Set cmd.Args first, because add wraps it.
func (f *fromFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.at, "at", "", "use the last backup up to `TIME`: "+
		"yesterday, 18:40, \"2 days ago\", 2026-12-03, or an ID from \"coffer history --json\"")
	f.addFrom(cmd)

	// Without quotes, the shell splits "--at yesterday 18:40", and 18:40 would count as a path. Detect this.
	check := cmd.Args
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		for _, arg := range args {
			if f.at == "" || strings.Contains(f.at, " ") {
				// The time was in quotes.
				break
			}
			whole := f.at + " " + arg
			if _, err := human.ParseUntil(whole, time.Now()); err == nil {
				return hint(usagef("%q is not a part of the time", arg),
					fmt.Sprintf("Put the time in quotes: --at %q", whole))
			}
		}
		return check(cmd, args)
	}
}

func (f *fromFlags) addFrom(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.Host, "from", "", "use the backups of another `MACHINE`")
	cmd.Flags().StringVar(&f.Target, "target", "", "use the backups at this `TARGET`")
}

var backupID = regexp.MustCompile(`^[0-9a-f]{8,32}$`)

// until parses --at. The zero time means now. If --at is the ID of a backup, until moves it to f.Until, and returns the
// zero time. So call it before [app.history].
func (f *fromFlags) until() (time.Time, error) {
	if backupID.MatchString(f.at) {
		f.Until = f.at
		f.at = ""
	}
	if f.at == "" {
		return time.Time{}, nil
	}

	at, err := human.ParseUntil(f.at, time.Now())
	if err != nil {
		err = usageError{err}
	}
	return at, err
}

// history opens the backups that the flags select.
func (a *app) history(ctx context.Context, m *machine.Machine, f *fromFlags) (*history.History, error) {
	if otherOwner(m.Settings.StateDir) != "" {
		// The cache stays off, because root's files in it would stop the owner's backups.
		m.Settings.CacheDir = ""
	}
	if m.Visit != nil {
		// A machine that only visits the backups, without being set up, has no cache that could replace a slow target.
		f.Wait = 0
	}
	h, err := history.Open(ctx, m, f.From)
	if errors.Is(err, disk.ErrAway) {
		err = explainAway(m, f.Target, err)
	}
	return h, err
}

// explainNotBackedUp returns a clearer error than err if no backup before the chosen time contains path. The error says
// whether path was first backed up later, or has left the backups earlier.
func explainNotBackedUp(ctx context.Context, h *history.History, path string, until time.Time, err error) error {
	if !errors.Is(err, history.ErrNotBackedUp) {
		return err
	}

	// The versions only explain err, so their own error does not matter.
	all, _ := h.Versions(ctx, path)
	if len(all) == 0 {
		return hint(err, whereToLook(h, path))
	}
	if first := all[len(all)-1].Time; first.After(until) {
		err = fmt.Errorf("%s: the first backup is from %s", config.FolderName(path), shownTime(first))
	} else {
		err = fmt.Errorf("%s was deleted or left out before that time", config.FolderName(path))
	}
	return hint(err, "List its versions: coffer find "+shellPath(path)+h.Flags())
}

// whereToLook returns the hint for a path that no backup at the targets that answer contains.
func whereToLook(h *history.History, path string) string {
	var inside []string
	for _, b := range h.Present(time.Time{}) {
		if choose.Within(path, b.Covers()) {
			inside = append(inside, shellPath(b.Covers()))
		}
	}
	if len(inside) > 0 {
		slices.Sort(inside)
		return "Name the parts of it that have backups: " + strings.Join(inside, " ")
	}

	var lines []string
	for _, name := range h.Offline() {
		lines = append(lines, fmt.Sprintf("%q does not answer, and may have it.", name))
	}
	lines = append(lines, "Look for its name: coffer find "+shellPath(filepath.Base(path))+h.Flags())
	return strings.Join(lines, "\n")
}

// explainAway returns an error that names the disks to plug in: the named target, or all targets. If one of them is not
// an unplugged disk, it returns err.
func explainAway(m *machine.Machine, target string, err error) error {
	targets := m.Targets()
	if t, e := m.Target(target); e == nil {
		targets = []*machine.Target{t}
	}
	var names []string
	for _, t := range targets {
		if _, e := disk.Find(t.Disk); t.Disk == "" || !errors.Is(e, disk.ErrAway) {
			return err
		}
		names = append(names, strconv.Quote(t.Name))
	}
	return errhint.Reword(disk.ErrAway,
		"the backups are on "+strings.Join(names, " and ")+", "+disk.Absence(disk.AnyLocked()))
}

// absolute makes a path from the command line absolute. An empty path stays empty.
func absolute(path string) string {
	if path == "" {
		return ""
	}
	dir, err := os.Getwd()
	if err != nil {
		// The current folder was removed.
		dir = "/"
	}
	if abs, err := config.Expand(dir, path); err == nil {
		return abs
	}
	return path
}

// serviceTimeout is how long a command waits for an answer that should come at once, such as one from the service.
const serviceTimeout = 5 * time.Second

// reloadService tells the service, if it runs, that the settings have changed.
func (a *app) reloadService(ctx context.Context, u *config.User) error {
	ctx, cancel := context.WithTimeout(ctx, serviceTimeout)
	defer cancel()

	now, err := service.NewClient(u.Control).ReloadSettings(ctx)
	switch {
	case errors.Is(err, service.ErrNotRunning):
		return nil
	case err != nil:
		return hint(fmt.Errorf("the settings are saved, but the service did not read them: %w", err),
			service.Command("restart"))
	case now.Error != "":
		return hint(fmt.Errorf("the service still uses the old settings: %s", now.Error), "coffer config test")
	}
	return nil
}

// useHomeOfRoot gives "~" in the settings of the whole machine the meaning that it has for the service. "sudo -E" keeps
// the caller's $HOME. Her folders would get names with "~", and the service would back up those of root instead.
func (a *app) useHomeOfRoot() error {
	// Only Linux has such a service.
	if runtime.GOOS != "linux" || os.Getenv("SUDO_USER") == "" || a.configFile != config.SystemFile {
		return nil
	}

	root, err := user.LookupId("0")
	if err != nil {
		return fmt.Errorf("finding the home folder of root: %w", err)
	}
	return os.Setenv("HOME", root.HomeDir)
}
