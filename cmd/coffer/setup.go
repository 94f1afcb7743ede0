package main

import (
	"cmp"
	"context"
	"errors"
	"os"
	"os/user"
	"path/filepath"
	"runtime"

	"github.com/spf13/cobra"

	"coffer/backup"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/setup"
	"coffer/seal"
	"coffer/service"
	"coffer/upstream"
)

// setupFlags answer the questions that setup would ask.
type setupFlags struct {
	target   string
	folders  []string
	yes      bool
	programs bool
	paperKey string
	password passwordFlags
}

func (a *app) setupCommand() *cobra.Command {
	var f setupFlags
	cmd := &cobra.Command{
		Use:   "setup",
		Short: "Start backing up this machine",
		Long: `Setup asks where to back up to, and what should open your backups if this machine
is lost. Then it starts the service, which backs up by itself.
It backs up your home folder. As root, it backs up the whole machine.

Each question has a flag. A bucket's access key comes from AWS_ACCESS_KEY_ID and
AWS_SECRET_ACCESS_KEY.`,
		Example: `  coffer setup
  coffer setup --target /media/anna/Backup --paper-key /media/anna/Stick/laptop.key
  sudo coffer setup --yes --target s3://s3.example.org/web1 --paper-key /run/web1.key`,
		RunE: func(cmd *cobra.Command, _ []string) error { return a.setup(cmd.Context(), &f) },
	}
	fl := cmd.Flags()
	fl.StringVar(&f.target, "target", "", "back up to this `PLACE`: a folder, https://HOST/BUCKET, sftp://HOST/PATH or rclone:REMOTE:PATH")
	fl.StringArrayVar(&f.folders, "folder", nil, "back up this `PATH`, not the home folder; repeat for several")
	fl.BoolVar(&f.yes, "yes", false, "ask nothing")
	addPrograms(cmd, &f.programs)
	fl.StringVar(&f.paperKey, "paper-key", "", "write the paper key to this new `FILE`, which must not be backed up")
	f.password.addFile(cmd)
	f.password.addVault(cmd)
	return cmd
}

// setupResult is the output of "setup" with --json.
type setupResult struct {
	outcome
	setUp
}

// setUp is a part of the output of "setup" and "recover" with --json.
type setUp struct {
	Settings string   `json:"settings"` // the file
	Folders  []string `json:"folders"`
	Targets  []string `json:"targets"`
	Service  bool     `json:"service"`        // whether the service runs
	Card     string   `json:"card,omitempty"` // the line on the card, if there is a new one
}

func (a *app) setup(ctx context.Context, f *setupFlags) error {
	settings := new(config.User)
	if _, err := os.Lstat(a.configFile); err == nil {
		return setup.ErrSetUp
	}
	need, err := a.chooseFolders(ctx, settings, f)
	if err != nil {
		return err
	}
	t, err := a.chooseTarget(ctx, f.target, f.yes, need)
	if err != nil {
		return err
	}
	settings.Targets = []config.Target{t}
	whole, err := settings.Completed(filepath.Dir(a.configFile))
	if err != nil {
		return err
	}
	a.warn(machine.SharesLeftOut(whole.Folders))

	key, err := keyring.FirstKey(whole.StateDir)
	if err != nil {
		return err
	}
	ways, err := a.chooseWayIn(ctx, f, whole, key)
	if err != nil {
		return err
	}
	m, err := setup.Create(ctx, a.configFile, settings, key, ways...)
	if err != nil {
		return err
	}
	if err := a.keepPassword(ctx, &f.password, m); err != nil {
		return err
	}
	if err := a.welcome(ctx, m.Targets()[0], need, f.programs || f.yes); err != nil {
		return err
	}
	return a.begin(ctx, m, &f.password)
}

// chooseFolders adds the folders to the settings, and returns their size. It asks no question, because "coffer add" can
// add more folders later.
func (a *app) chooseFolders(ctx context.Context, settings *config.User, f *setupFlags) (size int64, err error) {
	paths := f.folders
	if len(paths) == 0 && a.configFile == config.SystemFile {
		paths = []string{"/"}
	} else if len(paths) == 0 {
		paths = []string{"~"}
	}
	for _, p := range paths {
		folder, err := setup.NewFolder(absolute(p))
		if err != nil {
			return 0, err
		}
		settings.Folders = append(settings.Folders, folder)
		if folder.Path == "/" {
			a.note("Measuring the whole machine. This can take some minutes.")
		}
		bytes, err := setup.Measure(ctx, folder)
		if err != nil {
			return 0, err
		}
		size += bytes
		shown := human.Size(bytes)
		switch {
		case folder.Path == "/":
			a.printText("The whole machine will be backed up: %s, without /proc, /tmp, caches and swap.", shown)
		case folder.Path == "~":
			a.printText("Your home folder will be backed up: %s, without caches and trash.", shown)
		default:
			a.printText("%s will be backed up: %s.", folder.Path, shown)
		}
	}
	return size, nil
}

// begin starts the service, and concludes the setup.
func (a *app) begin(ctx context.Context, m *machine.Machine, f *passwordFlags) error {
	answer, ready, err := a.start(ctx, m, f)
	if _, failed := split(err); failed != nil {
		return err
	}
	if ready != "" {
		a.done("%s", ready)
	}
	a.noteFullDiskAccess()
	return errors.Join(err, a.answer(setupResult{outcome: outcomeAfter(err), setUp: answer}))
}

// start starts the service. ready says how backups begin. It is empty if start has reported a problem of the service. A
// service that does not start is a gap.
func (a *app) start(ctx context.Context, m *machine.Machine, f *passwordFlags) (answer setUp, ready string, err error) {
	if err := a.applied(ctx, m.Settings); err != nil { // without systemd, "coffer off" leaves the service running
		return answer, "", err
	}

	var incomplete error
	err = a.startService(ctx, m)
	switch {
	case errors.Is(err, service.ErrNoSystemd):
		ready = "Ready. This machine has no systemd, so start the service yourself: " + service.Command("start")
	case errors.Is(err, service.ErrOnlyAtLogin):
		a.warn([]machine.Finding{{Text: err.Error(), Fix: upstream.Hint(err)}})
	case err != nil:
		again := cmp.Or(upstream.Hint(err), "Try again: coffer service start")
		incomplete = a.conclude("", "", []backup.Gap{gapOf("no service", hint(err, again))})
	default:
		ready = runsByItself() + "\n  The first backup begins now. To see when it is complete: coffer status"
	}

	answer = setUp{Settings: a.configFile, Service: err == nil || errors.Is(err, service.ErrOnlyAtLogin)}
	switch {
	case f.set != nil:
		answer.Card = f.set.Card.String()
	case f.renewed != nil:
		answer.Card = f.renewed.String()
	}
	for _, f := range m.Settings.Folders {
		answer.Folders = append(answer.Folders, f.Name)
	}
	for _, t := range m.Targets() {
		answer.Targets = append(answer.Targets, t.Name)
	}
	return answer, ready, incomplete
}

// noteFullDiskAccess tells the user of a Mac how to let the service read all files.
func (a *app) noteFullDiskAccess() {
	if runtime.GOOS == "darwin" { // this process has the permissions of the terminal, so it cannot test those of the service
		program, _ := os.Executable()
		a.printText(fullDiskAccess, program)
	}
}

// chooseWayIn asks whether a paper key or a password should open the backups, and creates it.
func (a *app) chooseWayIn(ctx context.Context, f *setupFlags, settings *config.User, key seal.Key) (ways []keyring.Method, err error) {
	if f.paperKey != "" { // before the user chooses a password
		if _, err := placeForKey(settings, f.paperKey); err != nil {
			return nil, err
		}
	}
	byPassword := f.password.vault != ""
	f.password.fresh = true // an earlier setup may have left another vault
	if !byPassword && f.paperKey == "" && !f.yes && a.interactive() {
		a.note("\nIf this machine is lost, a key on paper opens your backups. So does a password, if servers count its tries.")
		if f.password.joined, err = a.askLine(ctx, keyring.Vault(settings.StateDir, key), " (Enter: paper key)", true); err != nil {
			return nil, err
		}
		byPassword = f.password.joined != nil
	}
	if byPassword {
		way, err := a.protect(ctx, &f.password, settings, key)
		if err != nil {
			return nil, err
		}
		ways = append(ways, way)
	}
	paper := len(ways) == 0
	if !paper && f.paperKey == "" && !f.yes && a.interactive() {
		if paper, err = a.yes(ctx, "Print a paper key as well, for the day the vault is gone?"); err != nil {
			return nil, err
		}
	}
	switch {
	case f.paperKey != "":
		if err := a.writePaperKey(f.paperKey, settings, key); err != nil {
			return nil, err
		}
		a.printText("! %s opens everything. Move it off this machine.", f.paperKey)
	case !paper:
		return ways, nil
	case f.yes || !a.interactive():
		return nil, hint(usagef("what should open the backups if this machine is lost?"), "coffer setup --paper-key FILE")
	default:
		if err := a.givePaperKey(ctx, settings, key); err != nil {
			return nil, err
		}
	}
	return append(ways, keyring.Method{Kind: keyring.MethodPaper, Since: now()}), nil
}

func userName() string {
	if u, err := user.Current(); err == nil {
		return u.Username
	}
	return ""
}
