package app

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

	"coffer/backup/report"
	"coffer/daemon/service"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/checkup"
	"coffer/machine/setup"
	"coffer/seal"
)

// SetupOptions answer the questions that setup would ask.
type SetupOptions struct {
	Target   string
	LockDays int // make the backups in a bucket immutable for this many days
	Folders  []string
	Schedule []string // for all folders; may be [Continuous], which is the default
	Yes      bool
	Programs bool
	PaperKey string
	Password PasswordOptions

	declinedRecovery bool // the user has already declined a recovery
}

// guided reports whether the setup is fully interactive, with no answers supplied by flags. Such a user may never
// have used a terminal, so the setup avoids suggesting commands.
func (a *App) guided(f *SetupOptions) bool {
	answered := f.Yes || f.Target != "" || len(f.Folders) > 0 || f.PaperKey != "" || f.Password.Vault != ""
	return !answered && a.Interactive
}

// SetupResult is the output of "setup" with --json.
type SetupResult struct {
	Outcome
	Installation
}

// Installation is the part of the JSON output that "setup" and "recover" share.
type Installation struct {
	Settings string   `json:"settings"` // the file
	Folders  []string `json:"folders"`
	Targets  []string `json:"targets"`
	Service  bool     `json:"service"`        // whether the service runs
	Card     string   `json:"card,omitempty"` // the line on the card, if there is a new one
}

// setupPlan contains the results of the steps of a setup. Each step replaces its part when it runs again.
type setupPlan struct {
	settings config.Settings
	size     int64 // the size of the folders
	key      seal.Key
	methods  []keyring.Method
}

// errRecovered ends a setup that turned into a successful recovery.
var errRecovered = errors.New("the computer is recovered")

// Setup asks for the folders, the first target and the unlock methods, and only then writes the configuration,
// initializes the target and starts the service. If the target already has backups, the user may recover them
// instead.
func (a *App) Setup(ctx context.Context, f *SetupOptions) (*SetupResult, error) {
	if _, err := os.Lstat(a.ConfigFile); err == nil {
		return nil, setup.ErrSetUp
	}

	var plan setupPlan
	var result *SetupResult
	folders := func(ctx context.Context) error { return a.chooseFolders(ctx, f, &plan) }
	target := func(ctx context.Context) error { return a.chooseFirstTarget(ctx, f, &plan) }
	protect := func(ctx context.Context) error { return a.protectKey(ctx, f, &plan) }
	start := func(ctx context.Context) (err error) {
		result, err = a.applySetup(ctx, f, &plan)
		return err
	}
	err := ask.Steps(ctx,
		ask.Step{Name: "Your files", About: "What coffer protects", Run: folders},
		ask.Step{Name: "Backup disk", About: "Where the copy goes", Run: target},
		ask.Step{Name: "Recovery sheet", About: "And a password, if you like", Run: protect},
		ask.Step{Name: "First backup", About: "Runs while you work", Run: start},
	)
	if errors.Is(err, errRecovered) {
		return nil, nil
	}
	return result, err
}

// applySetup sets the machine up as planned, and starts its backups.
func (a *App) applySetup(ctx context.Context, f *SetupOptions, plan *setupPlan) (*SetupResult, error) {
	ask.DisableBack(ctx)
	a.showStatus("Preparing your backups")
	m, err := setup.Create(ctx, a.ConfigFile, &plan.settings, plan.key, plan.methods...)
	if err != nil {
		return nil, err
	}
	if err := a.saveVaultCredentials(ctx, &f.Password, m); err != nil {
		return nil, err
	}

	// The machine is set up now, so its service must start even if the lock fails.
	lockErr := a.offerLock(ctx, m.Targets()[0], !f.Yes && a.Interactive)
	a.warnInSetup(f, checkup.DiskRisk(m.Targets()[0]))
	a.prepareNewTarget(ctx, m.Targets()[0], plan.size, f.Programs || f.Yes)
	result, err := a.finishSetup(ctx, m, f)
	return result, errors.Join(err, lockErr)
}

// warnInSetup shows the warnings found during setup. A fully interactive setup omits the suggested commands, because
// the status shows them later.
func (a *App) warnInSetup(f *SetupOptions, found problem.List) {
	for _, finding := range found {
		hint := finding.Hint
		if a.guided(f) {
			hint = hint.WithoutActions()
		}
		a.tell(ask.Warning, finding.Text, hint)
	}
}

// chooseFirstTarget has the user choose the first target, and stores that target and the backup key in plan. An
// interactive setup also tests the target, so that the user does not print a recovery sheet listing a target that
// does not work. If the target already has backups, the user may recover them or back up alongside them.
func (a *App) chooseFirstTarget(ctx context.Context, f *SetupOptions, plan *setupPlan) error {
	location := f.Target
	mayPrompt := !f.Yes && a.Interactive
	for {
		var chosen config.Target
		var shared bool
		err := a.chooseTarget(ctx, location, f.LockDays, f.Yes, diskMenu{backupSize: plan.size}, func(t config.Target) (err error) {
			chosen = t
			shared, err = a.planTarget(ctx, plan, t)
			if err != nil || shared || !mayPrompt {
				return err
			}
			return a.tryPlannedTarget(ctx, plan)
		})
		if err != nil || !shared {
			return err
		}
		if !mayPrompt {
			a.noteSharing(plan.settings.Targets[0],
				advice.Do("If those are from a computer that this one replaces", action.TurnOff).Do("Then", action.Recover))
			return nil
		}

		shares, err := a.offerSharing(ctx, f, chosen)
		if err != nil {
			return err
		}
		if shares {
			return a.tryPlannedTarget(ctx, plan)
		}

		// The user wants another target, so ask for it, even after --target.
		location = ""
	}
}

// planTarget stores the backup key and the target t in plan. If t already holds someone else's backups, it uses a
// separate folder on the same storage instead and returns true.
func (a *App) planTarget(ctx context.Context, plan *setupPlan, t config.Target) (shared bool, err error) {
	plan.settings.Targets = []config.Target{t}
	whole, err := plan.settings.Completed(filepath.Dir(a.ConfigFile))
	if err != nil {
		return false, err
	}
	if plan.key, err = setup.FirstKey(whole.StateDir); err != nil {
		return false, err
	}

	a.showStatus(fmt.Sprintf("Looking at %q", t.Name))
	plan.settings.Targets[0], shared, err = setup.OwnTarget(ctx, a.ConfigFile, t, plan.key)
	return shared, err
}

func (a *App) tryPlannedTarget(ctx context.Context, plan *setupPlan) error {
	whole, err := plan.settings.Completed(filepath.Dir(a.ConfigFile))
	if err != nil {
		return err
	}
	return setup.TryTarget(ctx, whole.Targets[0], plan.key)
}

// offerSharing asks what to do about the backups that setup found on t, and reports whether the user wants to back up
// alongside them. If the user chooses to recover them instead, it runs the recovery and returns errRecovered on
// success.
func (a *App) offerSharing(ctx context.Context, f *SetupOptions, t config.Target) (bool, error) {
	if f.declinedRecovery {
		return true, nil
	}

	title := "This place already has backups."
	if t.Disk != "" {
		title = "This disk already has backups."
	}
	share := ask.Choice{
		Value: "share", Name: "Back up this computer there, too", Icon: "people",
		Detail: "It gets its own folder and key, so nobody can read anyone else's files.",
	}
	getBack := ask.Choice{
		Value: "recover", Name: "Get my files back", Icon: "restore",
		Detail: "The backups are mine, from a computer that is lost, broken or replaced.",
	}
	other := ask.Choice{Value: "other", Name: "Choose another place", Icon: "disk", Rare: true}
	text := fmt.Sprintf("coffer leaves the backups on %q as they are.", t.Name)
	chosen, err := a.pick(ctx, title, text, share, getBack, other)
	if err != nil || chosen != getBack.Value {
		return chosen == share.Value, err
	}

	_, err = a.Recover(ctx, &RecoverOptions{foundTarget: &t})
	if errors.Is(err, errNotReplacement) {
		return true, nil
	}
	return false, cmp.Or(err, errRecovered)
}

// protectKey warns about network shares that will not be backed up, then sets up the key's unlock methods and stores
// them in plan.methods.
func (a *App) protectKey(ctx context.Context, f *SetupOptions, plan *setupPlan) error {
	whole, err := plan.settings.Completed(filepath.Dir(a.ConfigFile))
	if err != nil {
		return err
	}
	a.plannedSettings = whole
	defer func() { a.plannedSettings = nil }()

	shares := machine.OmittedShares(whole.Folders)
	if a.guided(f) {
		for i := range shares {
			shares[i].Hint = advice.Say("You can add it as a folder later.")
		}
	}
	a.tellProblems(shares)

	plan.methods, err = a.chooseUnlockMethods(ctx, f, whole, plan.key)
	return err
}

// askFolders asks which folders to back up and returns their paths. The string argument is the path to use if the user
// chooses "All my files".
func (a *App) askFolders(ctx context.Context, everything string) ([]string, error) {
	all := ask.Choice{Value: "all", Name: "All my files", Detail: "Documents, photos, mail and settings", Icon: "home"}
	if everything == "/" {
		all.Detail = "The whole computer"
	}
	some := ask.Choice{Value: "some", Name: "Only some folders", Detail: "You pick them next", Icon: "folder"}
	chosen, err := a.pick(ctx, "What should coffer back up?", "You can add and remove folders later.", suggested(all), some)
	if err != nil || chosen == all.Value {
		return []string{everything}, err
	}

	exists := func(path string) error {
		_, err := setup.NewFolder(Absolute(path))
		return err
	}
	answer, err := a.ask(ctx, ask.Question{
		Title:  "Which folders?",
		Fields: []ask.Field{{Label: "Folder", Kind: ask.Folders, Check: exists}},
		Button: "Back up these folders",
		Check: func(paths ask.Answer) error {
			if len(paths) == 0 {
				return errors.New("choose at least one folder")
			}
			return nil
		},
	})

	var paths []string
	for _, typed := range answer {
		if path := Absolute(typed); !slices.Contains(paths, path) {
			paths = append(paths, path)
		}
	}
	return paths, err
}

// chooseFolders determines which folders to back up, and stores them and their total size in plan.
func (a *App) chooseFolders(ctx context.Context, f *SetupOptions, plan *setupPlan) error {
	schedule, err := storedSchedule(f.Schedule, nil)
	if err != nil {
		return err
	}

	everything := "~"
	if a.ConfigFile == config.SystemFile {
		everything = "/"
	}

	paths := f.Folders
	if a.guided(f) {
		if paths, err = a.askFolders(ctx, everything); err != nil {
			return err
		}
	}
	if len(paths) == 0 {
		paths = []string{everything}
	}

	// After Back, this step runs again, so forget the earlier answers.
	*plan = setupPlan{settings: config.Settings{Schedule: schedule}}
	a.showStatus("Measuring your files")
	for _, p := range paths {
		folder, err := setup.NewFolder(Absolute(p))
		if err != nil {
			return err
		}
		plan.settings.Folders = append(plan.settings.Folders, folder)
		if folder.Path == "/" {
			a.note("Measuring the whole computer. This can take a few minutes.")
		}
		bytes, err := setup.EstimateSize(ctx, folder)
		if err != nil {
			return err
		}
		plan.size += bytes

		shown := human.Size(bytes)
		switch {
		case folder.Path == "/":
			a.say("The whole computer will be backed up: %s, without /proc, /tmp, caches and swap.", shown)
		case folder.Path == "~":
			a.say("Your home folder will be backed up: %s, without caches and trash.", shown)
		default:
			a.say("%s will be backed up: %s.", folder.Path, shown)
		}
	}
	return a.offerDumps(ctx, f, &plan.settings)
}

// finishSetup starts the service, and concludes the setup.
func (a *App) finishSetup(ctx context.Context, m *machine.Machine, f *SetupOptions) (*SetupResult, error) {
	answer, ready, err := a.startBackups(ctx, m, &f.Password)

	// Start the backups before presenting the card, because the owner may abort at that prompt.
	f.Password.yes = f.Yes
	err = errors.Join(err, a.presentNewCard(ctx, &f.Password, m))

	// Gaps do not stop the setup, but other errors do.
	if _, failed := SplitGaps(err); failed != nil {
		return nil, err
	}

	// A script starts the service in its own way. A person who has only answered questions would have no backups.
	if ready.text != "" && !answer.Service && a.guided(f) {
		ready = startMessage{}
		err = a.ReportGaps([]report.Gap{{
			Kind: report.Failed,
			Text: "Your choices are saved, but coffer cannot start automatically because this computer has no systemd.",
			Hint: advice.Do("Backups happen only while this program runs", service.Command("start")),
		}})
	}
	if ready.text != "" {
		a.tellStartMessage(ask.Success, ready)
	}
	a.noteFullDiskAccess()
	return &SetupResult{Outcome: outcomeFromError(err), Installation: answer}, err
}

// startMessage is a message telling the user how backups will start.
type startMessage struct{ text, detail string }

func (a *App) tellStartMessage(tone ask.Tone, r startMessage) {
	a.tell(tone, r.text, nil)
	if r.detail != "" {
		a.detail("%s", r.detail)
	}
}

// startBackups starts the background service. It returns a summary for --json and a message about how backups will run.
// Without systemd, the message says how to start the service by hand. If starting fails for another reason, or the service
// cannot use a target, it shows the failure and returns an error with an empty message.
func (a *App) startBackups(
	ctx context.Context, m *machine.Machine, f *PasswordOptions,
) (answer Installation, ready startMessage, err error) {
	// Without systemd, "coffer off" leaves the service running.
	if err := a.ReloadService(ctx, m.Settings); err != nil {
		return answer, ready, err
	}

	a.showStatus("Starting coffer")
	var incomplete error
	err = a.StartService(ctx, m)
	switch {
	case errors.Is(err, service.ErrNoSystemd):
		ready.text = "Ready. This computer has no systemd, so start the service yourself: " + service.Command("start").String()
	case errors.Is(err, service.ErrOnlyAtLogin):
		a.tell(ask.Warning, human.Sentence(err.Error()), errhint.Of(err))
	case err != nil:
		again := errhint.Of(err).Or(advice.Do("Try again", action.StartService))
		incomplete = a.ReportGaps([]report.Gap{gapFromError(report.Failed, errhint.Advise(err, again))})
	default:
		ready = startMessage{text: AutostartMessage(), detail: "The first backup starts now."}
	}

	if gaps := a.testServiceLogins(ctx, m.Targets()...); len(gaps) > 0 {
		ready = startMessage{}
		incomplete = errors.Join(incomplete, a.ReportGaps(gaps))
	}

	answer = Installation{Settings: a.ConfigFile, Service: err == nil || errors.Is(err, service.ErrOnlyAtLogin)}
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
func (a *App) noteFullDiskAccess() {
	if runtime.GOOS == "darwin" {
		// This process has the permissions of the terminal, so it cannot test those of the service.
		program, _ := os.Executable()
		a.tell(ask.Warning, "macOS hides some of your files from coffer. To back them up, too:",
			advice.Lines(fmt.Sprintf(fullDiskAccess, program)))
	}
}

// choicePassword is offered next to the recovery sheet, so that a setup without a password needs no further question.
var choicePassword = ask.Choice{
	Value: "password", Name: "Add a password first", Icon: "locked",
	Detail: "With your backup disk, it opens your files without the sheet. You need an invitation from someone with a " +
		"coffer server, or a server of your own.",
}

// chooseUnlockMethods sets up and returns the key's unlock methods: a paper key and, optionally, a password. The paper
// key is mandatory because malware on this machine could change the password and then erase the key.
func (a *App) chooseUnlockMethods(
	ctx context.Context, f *SetupOptions, settings *config.Settings, key seal.Key,
) (methods []keyring.Method, err error) {
	// Check the file before the user chooses a password.
	if f.PaperKey != "" {
		if _, err := PaperKeyPath(settings, f.PaperKey); err != nil {
			return nil, err
		}
	}

	byPassword := f.Password.Vault != ""

	// An earlier setup may have left another vault.
	f.Password.NewVault = true

	mayPrompt := f.PaperKey == "" && !f.Yes && a.Interactive
	if f.PaperKey == "" && !mayPrompt {
		return nil, errhint.Do(Usagef("what should open the backups if this computer is lost?"),
			"", action.Setup.With(action.PaperKey("FILE")))
	}

	paperMethod := keyring.Method{Kind: keyring.MethodPaper, Since: now()}
	if mayPrompt && !byPassword {
		chosen, err := a.issueFirstKeyPage(ctx, settings, key, "", choicePassword)
		if err != nil || chosen != choicePassword.Value {
			return []keyring.Method{paperMethod}, err
		}
		f.Password.joined, err = a.askInvitation(ctx, keyring.Vault(settings.StateDir, key), f.Password.NewVault)
		if err != nil {
			return nil, err
		}
		byPassword = true
	}

	if byPassword {
		method, err := a.protectWithPassword(ctx, &f.Password, settings, key)
		if err != nil {
			return nil, err
		}
		methods = append(methods, method)
	}

	if mayPrompt {
		const why = "If you ever forget your password, this sheet still opens your backups."
		_, err = a.issueFirstKeyPage(ctx, settings, key, why)
	} else if err = a.writePaperKey(f.PaperKey, settings, key); err == nil {
		a.warn("%s opens everything. Move it off this computer.", f.PaperKey)
	}
	if err != nil {
		return nil, err
	}
	return append(methods, paperMethod), nil
}

func userName() string {
	if u, err := user.Current(); err == nil {
		return u.Username
	}
	return ""
}
