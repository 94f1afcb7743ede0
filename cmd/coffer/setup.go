package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"coffer/backup/report"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/apps"
	"coffer/machine/checkup"
	"coffer/machine/setup"
	"coffer/seal"
	"coffer/service"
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

// guided reports whether a person answers all questions, because no flag answers one. This person may never have used a
// terminal, so the setup then names no command.
func (a *app) guided(f *setupFlags) bool {
	answered := f.yes || f.target != "" || len(f.folders) > 0 || f.paperKey != "" || f.password.vault != ""
	return !answered && a.interactive()
}

func (a *app) setupCommand() *cobra.Command {
	var f setupFlags
	cmd := &cobra.Command{
		Use:   "setup",
		Short: "Start backing up this machine",
		Long: `Setup asks what to back up, and where to. It makes the recovery sheet that opens your
backups if this machine is lost. Then it starts the service, which backs up by itself.
With flags, it backs up your home folder. As root, it backs up the whole machine.
It offers a nightly dump of each database server in these folders; --yes accepts. As root,
it also asks about the other servers of this machine.

Each question has a flag. A bucket's access key comes from AWS_ACCESS_KEY_ID and
AWS_SECRET_ACCESS_KEY.`,
		Example: `  coffer setup
  coffer setup --target /media/anna/Backup --paper-key /media/anna/Stick/laptop.key
  sudo coffer setup --yes --target s3://s3.example.org/web1 --paper-key /run/web1.key`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := a.setup(cmd.Context(), &f); err != nil {
				return err
			}
			a.printText("  To see the status: %scoffer status", apps.Sudo())
			return nil
		},
	}
	fl := cmd.Flags()
	fl.StringVar(&f.target, "target", "",
		"back up to this `PLACE`: a folder, https://HOST/BUCKET, sftp://HOST/PATH or rclone:REMOTE:PATH")
	fl.StringArrayVar(&f.folders, "folder", nil, "back up this `PATH`, not the home folder; repeat for several")
	fl.BoolVar(&f.yes, "yes", false, "ask nothing")
	addProgramsFlag(cmd, &f.programs)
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

// setupPlan contains the results of the steps of a setup. Each step replaces its part when it runs again.
type setupPlan struct {
	settings config.User
	need     int64 // the size of the folders
	key      seal.Key
	ways     []keyring.Method
}

// errRecovered ends the steps of a setup that has become a recovery, and has succeeded.
var errRecovered = errors.New("the machine is recovered")

// setup asks for the folders, the first target and the way to the key. Only then does it create the settings and the
// backups, and start the service. If the target has backups, the user may recover them instead.
func (a *app) setup(ctx context.Context, f *setupFlags) error {
	if _, err := os.Lstat(a.configFile); err == nil {
		return setup.ErrSetUp
	}

	var plan setupPlan
	err := ask.Steps(ctx,
		ask.Step{Name: "Files", Run: func(ctx context.Context) error { return a.chooseFolders(ctx, f, &plan) }},
		ask.Step{Name: "Place", Run: func(ctx context.Context) error { return a.chooseFirstTarget(ctx, f, &plan) }},
		ask.Step{Name: "Recovery sheet", Run: func(ctx context.Context) error { return a.protectKey(ctx, f, &plan) }},
	)
	if errors.Is(err, errRecovered) {
		return nil
	}
	if err != nil {
		return err
	}

	ask.Settle(ctx)
	a.working("Preparing your backups")
	m, err := setup.Create(ctx, a.configFile, &plan.settings, plan.key, plan.ways...)
	if err != nil {
		return err
	}
	if err := a.storeCardOrRecovery(ctx, &f.password, m); err != nil {
		return err
	}
	a.warnInSetup(f, checkup.DiskRisk(m.Targets()[0]))
	a.prepareNewTarget(ctx, m.Targets()[0], plan.need, f.programs || f.yes)
	return a.finishSetup(ctx, m, f)
}

// warnInSetup is like [app.warn], but a guided setup leaves the commands out. The status repeats them.
func (a *app) warnInSetup(f *setupFlags, found []machine.Finding) {
	for i := range found {
		if advice, _, hasCommand := strings.Cut(found[i].Fix, ": coffer "); hasCommand && a.guided(f) {
			found[i].Fix = advice + "."
		}
	}
	a.warn(found)
}

// chooseFirstTarget sets the target and the key of the plan. It tests the target, so that nobody prints a sheet in
// vain. If the target has backups, the user may recover them instead.
func (a *app) chooseFirstTarget(ctx context.Context, f *setupFlags, plan *setupPlan) error {
	location := f.target
	asks := !f.yes && a.interactive()
	for {
		// A target with other backups ends the question, because its check must not ask whether to recover them.
		var taken bool
		err := a.chooseTarget(ctx, location, f.yes, plan.need, func(t config.Target) error {
			err := a.planTarget(ctx, plan, t, asks)
			taken = errors.Is(err, machine.ErrOthersBackups)
			if taken {
				return nil
			}
			return err
		})
		if err != nil || !taken {
			return err
		}

		if err := a.offerRecovery(ctx, plan.settings.Targets[0]); err != nil {
			return err
		}

		// The user wants another target, so ask for it, even after --target.
		location = ""
	}
}

// planTarget makes t the target of the plan, and gets the key. With testTarget, it also tests the target.
func (a *app) planTarget(ctx context.Context, plan *setupPlan, t config.Target, testTarget bool) error {
	plan.settings.Targets = []config.Target{t}
	whole, err := plan.settings.Completed(filepath.Dir(a.configFile))
	if err != nil {
		return err
	}
	plan.key, err = setup.FirstKey(whole.StateDir)
	if err != nil || !testTarget {
		return err
	}

	a.working(fmt.Sprintf("Looking at %q", t.Name))
	return setup.TryTarget(ctx, whole.Targets[0], plan.key)
}

// offerRecovery asks what to do with the backups at t. It returns nil if the user wants another target, and
// errRecovered after a complete recovery.
func (a *app) offerRecovery(ctx context.Context, t config.Target) error {
	title := "This place has backups already."
	if t.Disk != "" {
		title = "This disk has backups already."
	}
	text := fmt.Sprintf("coffer leaves the backups on %q as they are. Are they from a computer that you have lost?",
		t.Name)
	chosen, err := a.pick(ctx, title, text,
		ask.Choice{Value: "recover", Name: "Get my files back"},
		ask.Choice{Value: "other", Name: "Choose another place"})
	if err != nil || chosen != "recover" {
		return err
	}

	return cmp.Or(a.recover(ctx, &recoverFlags{foundTarget: &t}), errRecovered)
}

// protectKey warns of shares that the backups will leave out. Then it lets the user keep the key on paper or behind a
// password, and sets plan.ways.
func (a *app) protectKey(ctx context.Context, f *setupFlags, plan *setupPlan) error {
	whole, err := plan.settings.Completed(filepath.Dir(a.configFile))
	if err != nil {
		return err
	}
	a.planned = whole
	defer func() { a.planned = nil }()

	shares := machine.SharesLeftOut(whole.Folders)
	if a.guided(f) {
		for i := range shares {
			shares[i].Fix = "You can add it as a folder later."
		}
	}
	a.warn(shares)

	plan.ways, err = a.chooseWayIn(ctx, f, whole, plan.key)
	return err
}

// askFolders returns the paths that the user wants to back up. everything is the path for all files.
func (a *app) askFolders(ctx context.Context, everything string) ([]string, error) {
	all := ask.Choice{Value: "all", Name: "All my files", Detail: "Documents, photos, mail and settings", Icon: "home"}
	if everything == "/" {
		all.Detail = "The whole machine"
	}
	some := ask.Choice{Value: "some", Name: "Only some folders", Icon: "folder"}
	chosen, err := a.pick(ctx, "What should coffer back up?", "You can add and remove folders later.", all, some)
	if err != nil || chosen == all.Value {
		return []string{everything}, err
	}

	exists := func(path string) error {
		_, err := setup.NewFolder(absolute(path))
		return err
	}
	answer, err := a.question(ctx, ask.Question{
		Title:  "Which folders?",
		Fields: []ask.Field{{Label: "Folder", Kind: ask.Folders, Check: exists}},
		Check: func(paths ask.Answer) error {
			if len(paths) == 0 {
				return errors.New("choose at least one folder")
			}
			return nil
		},
	})

	var paths []string
	for _, typed := range answer {
		if path := absolute(typed); !slices.Contains(paths, path) {
			paths = append(paths, path)
		}
	}
	return paths, err
}

// chooseFolders sets the folders of the plan, and their size.
func (a *app) chooseFolders(ctx context.Context, f *setupFlags, plan *setupPlan) (err error) {
	everything := "~"
	if a.configFile == config.SystemFile {
		everything = "/"
	}

	paths := f.folders
	if a.guided(f) {
		if paths, err = a.askFolders(ctx, everything); err != nil {
			return err
		}
	}
	if len(paths) == 0 {
		paths = []string{everything}
	}

	// After Back, this step runs again, so forget the earlier answers.
	*plan = setupPlan{}
	a.working("Measuring your files")
	for _, p := range paths {
		folder, err := setup.NewFolder(absolute(p))
		if err != nil {
			return err
		}
		plan.settings.Folders = append(plan.settings.Folders, folder)
		if folder.Path == "/" {
			a.note("Measuring the whole machine. This can take some minutes.")
		}
		bytes, err := setup.Measure(ctx, folder)
		if err != nil {
			return err
		}
		plan.need += bytes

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
	return a.offerDumps(ctx, f, &plan.settings)
}

// finishSetup starts the service, and concludes the setup.
func (a *app) finishSetup(ctx context.Context, m *machine.Machine, f *setupFlags) error {
	answer, ready, err := a.startBackups(ctx, m, &f.password)

	// The backups begin first, because the owner may stop at the card.
	f.password.yes = f.yes
	err = errors.Join(err, a.showCard(ctx, &f.password, m))

	// Gaps do not stop the setup, but other errors do.
	if _, failed := splitGaps(err); failed != nil {
		return err
	}

	// A script starts the service in its own way. A person who has only answered questions would have no backups.
	if ready != "" && !answer.Service && a.guided(f) {
		ready = ""
		err = a.conclude("", "", []report.Gap{{
			Kind: "no service",
			Text: "Your choices are saved, but coffer cannot start by itself, because this computer has no systemd.",
			Hint: "Backups happen only while this program runs: " + service.Command("start"),
		}})
	}
	if ready != "" {
		a.done("%s", ready)
	}
	a.noteFullDiskAccess()
	return errors.Join(err, a.answer(setupResult{outcome: outcomeAfter(err), setUp: answer}))
}

// startBackups starts the service. answer describes the machine for --json. ready is a text that says how backups
// begin. It is empty if startBackups has reported a problem of the service. A service that does not start is a gap,
// unless this machine has no systemd: then ready says how to start it.
func (a *app) startBackups(
	ctx context.Context, m *machine.Machine, f *passwordFlags,
) (answer setUp, ready string, err error) {
	// Without systemd, "coffer off" leaves the service running.
	if err := a.reloadService(ctx, m.Settings); err != nil {
		return answer, "", err
	}

	a.working("Starting coffer")
	var incomplete error
	err = a.startService(ctx, m)
	switch {
	case errors.Is(err, service.ErrNoSystemd):
		ready = "Ready. This machine has no systemd, so start the service yourself: " + service.Command("start")
	case errors.Is(err, service.ErrOnlyAtLogin):
		a.warn([]machine.Finding{{Text: err.Error(), Fix: errhint.Of(err)}})
	case err != nil:
		again := cmp.Or(errhint.Of(err), "Try again: coffer service start")
		incomplete = a.conclude("", "", []report.Gap{gapOf("no service", hint(err, again))})
	default:
		ready = runsByItself() + "\n  The first backup begins now."
	}

	answer = setUp{Settings: a.configFile, Service: err == nil || errors.Is(err, service.ErrOnlyAtLogin)}
	if card := f.newCard(); card != nil {
		answer.Card = card.String()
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
	if runtime.GOOS == "darwin" {
		// This process has the permissions of the terminal, so it cannot test those of the service.
		program, _ := os.Executable()
		a.printText(fullDiskAccess, program)
	}
}

// chooseWayIn lets the user keep the key on paper, behind a password, or both, and returns these methods. The flags
// decide if they name a file or a vault. Otherwise, it offers the page with the key, and an invitation instead.
func (a *app) chooseWayIn(
	ctx context.Context, f *setupFlags, settings *config.User, key seal.Key,
) (ways []keyring.Method, err error) {
	// Check the file before the user chooses a password.
	if f.paperKey != "" {
		if _, err := paperKeyPath(settings, f.paperKey); err != nil {
			return nil, err
		}
	}

	byPassword := f.password.vault != ""

	// An earlier setup may have left another vault.
	f.password.newVault = true

	asks := f.paperKey == "" && !f.yes && a.interactive()
	paperWay := keyring.Method{Kind: keyring.MethodPaper, Since: now()}
	if asks && !byPassword {
		invited := ask.Choice{
			Value: "invited",
			Name:  "I have an invitation from a friend, or from my own server",
			Rare:  true,
		}
		chosen, err := a.giveKeyPage(ctx, settings, key, invited)
		if err != nil || chosen != invited.Value {
			return []keyring.Method{paperWay}, err
		}
		f.password.joined, err = a.askLine(ctx, keyring.Vault(settings.StateDir, key), f.password.newVault)
		if err != nil {
			return nil, err
		}
		byPassword = true
	}

	if byPassword {
		way, err := a.protectWithPassword(ctx, &f.password, settings, key)
		if err != nil {
			return nil, err
		}
		ways = append(ways, way)
	}

	// Without a password, the paper is required. With one, it is optional.
	paper := len(ways) == 0
	if !paper && asks {
		const question = "Do you want your key on paper, too?\n" +
			"It opens your backups if you forget the password, or if the servers are gone."
		if paper, err = a.yes(ctx, question); err != nil {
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
		return nil, hint(usagef("what should open the backups if this machine is lost?"),
			"coffer setup --paper-key FILE")
	default:
		if _, err := a.giveKeyPage(ctx, settings, key); err != nil {
			return nil, err
		}
	}
	return append(ways, paperWay), nil
}

func userName() string {
	if u, err := user.Current(); err == nil {
		return u.Username
	}
	return ""
}
