package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"

	"coffer/app/getkey"
	"coffer/app/keys"
	"coffer/app/op"
	"coffer/app/sources"
	"coffer/app/targets"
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
	"coffer/machine/apps"
	"coffer/machine/checkup"
	"coffer/machine/coverage"
	"coffer/machine/setup"
	"coffer/seal"
)

// SetupOptions answer the questions that a setup would ask.
type SetupOptions struct {
	Target   string // a folder or an address
	Login    targets.Login
	LockDays int // make the backups in a bucket immutable for this many days
	Folders  []string
	Schedule []string // for all folders; may be [sources.Continuous], which is the default
	Yes      bool     // ask nothing
	Programs bool     // copy the restore programs to the target, even if nobody is asked
	PaperKey string   // file to write the paper key to
	Password keys.PasswordOptions

	AllowNTFS   bool // use a disk with NTFS without asking
	GatewayOnly bool // back up no folder of the user
}

// setupRun is one run of a setup.
type setupRun struct {
	SetupOptions
	password         keys.PasswordDialog
	vaults           getkey.Recoveries // for a recovery that the setup turns into
	declinedRecovery bool              // the user has already declined one
}

func newSetup(o SetupOptions, vaults getkey.Recoveries) *setupRun {
	return &setupRun{SetupOptions: o, password: keys.PasswordDialog{PasswordOptions: o.Password, Yes: o.Yes}, vaults: vaults}
}

// guided reports whether the setup is fully interactive, with no answers supplied by flags. Such a user may never
// have used a terminal, so the setup avoids suggesting commands.
func (r *setupRun) guided(s *op.Session) bool {
	answered := r.Yes || r.GatewayOnly || r.Target != "" || len(r.Folders) > 0 || r.PaperKey != "" || r.Password.Vault != ""
	return !answered && s.Interactive
}

// SetupResult is the output of "setup" with --json.
type SetupResult struct {
	op.Outcome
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
	extras   []extraFolder
	size     int64 // the size of the folders
	key      seal.Key
	methods  []keyring.Method
}

// errRecovered ends a setup that turned into a successful recovery.
var errRecovered = errors.New("the computer is recovered")

// Setup asks for the folders, the first target and the unlock methods, and only then writes the configuration,
// initializes the target and starts the service. If the target already has backups, the user may recover them
// instead.
func Setup(ctx context.Context, s *op.Session, o SetupOptions) (*SetupResult, error) {
	return newSetup(o, make(getkey.Recoveries)).run(ctx, s)
}

func (r *setupRun) run(ctx context.Context, s *op.Session) (*SetupResult, error) {
	if _, err := os.Lstat(s.ConfigFile); err == nil {
		return nil, setup.ErrSetUp
	}

	var plan setupPlan
	var result *SetupResult
	folders := func(ctx context.Context) error { return r.chooseFolders(ctx, s, &plan) }
	target := func(ctx context.Context) error { return r.chooseFirstTarget(ctx, s, &plan) }
	protect := func(ctx context.Context) error { return r.protectKey(ctx, s, &plan) }
	start := func(ctx context.Context) (err error) {
		result, err = r.applySetup(ctx, s, &plan)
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
func (r *setupRun) applySetup(ctx context.Context, s *op.Session, plan *setupPlan) (*SetupResult, error) {
	ask.DisableBack(ctx)
	s.ShowStatus("Preparing your backups")
	m, err := setup.Create(ctx, s.ConfigFile, &plan.settings, plan.key, plan.methods...)
	if err != nil {
		return nil, err
	}
	if err := r.password.SaveCredentials(ctx, s, m); err != nil {
		return nil, err
	}

	// The machine is set up now, so its service must start even if the lock fails.
	lockErr := targets.OfferLock(ctx, s, m.Targets()[0], !r.Yes && s.Interactive)
	r.warnInSetup(s, checkup.DiskRisk(m.Targets()[0]))
	targets.Prepare(ctx, s, m.Targets()[0], plan.size, r.Programs || r.Yes)
	result, err := r.finishSetup(ctx, s, m)
	return result, errors.Join(err, lockErr)
}

// warnInSetup shows the warnings found during setup. A fully interactive setup omits the suggested commands, because
// the status shows them later.
func (r *setupRun) warnInSetup(s *op.Session, found problem.List) {
	for _, finding := range found {
		hint := finding.Hint
		if r.guided(s) {
			hint = hint.WithoutActions()
		}
		s.Tell(ask.Warning, finding.Text, hint)
	}
}

// chooseFirstTarget has the user choose the first target, and stores that target and the backup key in plan. An
// interactive setup also tests the target, so that the user does not print a recovery sheet listing a target that
// does not work. If the target already has backups, the user may recover them or back up alongside them.
func (r *setupRun) chooseFirstTarget(ctx context.Context, s *op.Session, plan *setupPlan) error {
	// The question about NTFS comes last, because a recovery needs none.
	connector := targets.Connector{Login: r.Login, Settings: &config.Settings{Folders: plan.chosenFolders()}, AllowNTFS: true}
	location := r.Target
	mayPrompt := !r.Yes && s.Interactive
	for {
		var chosen config.Target
		var shared bool
		err := connector.Choose(ctx, s, location, r.LockDays, r.Yes, targets.DiskMenu{BackupSize: plan.size}, func(t config.Target) (err error) {
			chosen = t
			shared, err = planTarget(ctx, s, plan, t)
			if err != nil || shared || !mayPrompt {
				return err
			}
			return tryPlannedTarget(ctx, s, plan)
		})
		if err != nil {
			return err
		}
		if confirmed, err := r.confirmTarget(ctx, s, plan, chosen, shared); confirmed || err != nil {
			return err
		}

		// The user wants another target, so ask for it, even after --target.
		location = ""
	}
}

// confirmTarget reports whether the user stays with the chosen target, which may be shared with other backups or use NTFS.
func (r *setupRun) confirmTarget(ctx context.Context, s *op.Session, plan *setupPlan, chosen config.Target, shared bool) (bool, error) {
	mayPrompt := !r.Yes && s.Interactive
	if shared && mayPrompt {
		if shares, err := r.offerSharing(ctx, s, chosen); !shares || err != nil {
			return false, err
		}
		if err := tryPlannedTarget(ctx, s, plan); err != nil {
			return false, err
		}
	}
	if !r.AllowNTFS {
		if confirmed, err := targets.ConfirmNTFS(ctx, s, chosen, mayPrompt); !confirmed {
			return false, err
		}
	}
	if shared && !mayPrompt {
		targets.NoteSharing(s, plan.settings.Targets[0],
			advice.Do("If those are from a computer that this one replaces", action.TurnOff).Do("Then", action.Recover))
	}
	return true, nil
}

// planTarget stores the backup key and the target t in plan. If t already holds someone else's backups, it uses a
// separate folder on the same storage instead and returns true.
func planTarget(ctx context.Context, s *op.Session, plan *setupPlan, t config.Target) (shared bool, err error) {
	if err := plan.useTarget(t, s.ConfigFile); err != nil {
		return false, err
	}
	whole, err := plan.settings.Completed(filepath.Dir(s.ConfigFile))
	if err != nil {
		return false, err
	}
	if plan.key, err = setup.FirstKey(whole.StateDir); err != nil {
		return false, err
	}

	s.ShowStatus(fmt.Sprintf("Looking at %q", t.Name))
	plan.settings.Targets[0], shared, err = setup.OwnTarget(ctx, s.ConfigFile, t, plan.key)
	return shared, err
}

func tryPlannedTarget(ctx context.Context, s *op.Session, plan *setupPlan) error {
	whole, err := plan.settings.Completed(filepath.Dir(s.ConfigFile))
	if err != nil {
		return err
	}
	return setup.TryTarget(ctx, whole.Targets[0], plan.key)
}

// offerSharing asks what to do about the backups that setup found on t, and reports whether the user wants to back up
// alongside them. If the user chooses to recover them instead, it runs the recovery and returns errRecovered on
// success.
func (r *setupRun) offerSharing(ctx context.Context, s *op.Session, t config.Target) (bool, error) {
	if r.declinedRecovery {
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
	chosen, err := s.Pick(ctx, title, text, share, getBack, other)
	if err != nil || chosen != getBack.Value {
		return chosen == share.Value, err
	}

	instead := newRecovery(s, RecoverOptions{Login: r.Login}, r.vaults)
	instead.foundTarget = &t
	_, err = instead.run(ctx, s)
	if errors.Is(err, errNotReplacement) {
		return true, nil
	}
	return false, cmp.Or(err, errRecovered)
}

// protectKey says which other disks and shares will be backed up, then sets up the key's unlock methods and stores
// them in plan.methods.
func (r *setupRun) protectKey(ctx context.Context, s *op.Session, plan *setupPlan) error {
	whole, err := plan.settings.Completed(filepath.Dir(s.ConfigFile))
	if err != nil {
		return err
	}

	r.tellExtraFolders(s, plan, whole)
	plan.methods, err = keys.ProtectFirstKey(ctx, s, whole, plan.key, r.PaperKey, &r.password)
	return err
}

// askFolders asks which folders to back up and returns their paths. The string argument is the path to use if the user
// chooses "All my files".
func askFolders(ctx context.Context, s *op.Session, everything string) ([]string, error) {
	all := ask.Choice{Value: "all", Name: "All my files", Detail: "Documents, photos, mail and settings", Icon: "home"}
	if everything == "/" {
		all.Detail = "The whole computer"
	}
	some := ask.Choice{Value: "some", Name: "Only some folders", Detail: "You pick them next", Icon: "folder"}
	chosen, err := s.Pick(ctx, "What should coffer back up?", "You can add and remove folders later.", suggested(all), some)
	if err != nil || chosen == all.Value {
		return []string{everything}, err
	}

	exists := func(path string) error {
		_, err := setup.NewFolder(op.Absolute(path))
		return err
	}
	answer, err := s.Ask(ctx, ask.Question{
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
		if path := op.Absolute(typed); !slices.Contains(paths, path) {
			paths = append(paths, path)
		}
	}
	return paths, err
}

// chooseFolders determines which folders to back up, and stores them and their total size in plan.
func (r *setupRun) chooseFolders(ctx context.Context, s *op.Session, plan *setupPlan) error {
	schedule, err := sources.StoredSchedule(r.Schedule, nil)
	if err != nil {
		return err
	}

	if r.GatewayOnly {
		return planGatewayOnly(s, plan, schedule)
	}

	everything := "~"
	if s.ConfigFile == config.SystemFile {
		everything = "/"
	}

	paths := r.Folders
	if r.guided(s) {
		if paths, err = askFolders(ctx, s, everything); err != nil {
			return err
		}
	}
	if len(paths) == 0 {
		paths = []string{everything}
	}

	// After Back, this step runs again, so forget the earlier answers.
	*plan = setupPlan{settings: config.Settings{Schedule: schedule}}
	s.ShowStatus("Measuring your files")
	for _, p := range paths {
		folder, err := setup.NewFolder(op.Absolute(p))
		if err != nil {
			return err
		}
		plan.settings.Folders = append(plan.settings.Folders, folder)
		if folder.Path == "/" {
			s.Note("Measuring the whole computer. This can take a few minutes.")
		}
		bytes, err := setup.EstimateSize(ctx, folder)
		if err != nil {
			return err
		}
		plan.size += bytes

		shown := human.Size(bytes)
		switch {
		case folder.Path == "/":
			s.Say("The whole computer will be backed up: %s, without /proc, /tmp, caches, trash and swap.", shown)
		case folder.Path == "~":
			s.Say("Your home folder will be backed up: %s, without caches and trash.", shown)
		default:
			s.Say("%s will be backed up: %s.", folder.Path, shown)
		}
	}
	if err := plan.addExtraFolders(ctx); err != nil {
		return err
	}
	return r.offerDumps(ctx, s, &plan.settings)
}

// planGatewayOnly makes the folder of the settings the only source. A recovery needs a snapshot, and there would be none if no bucket
// were backed up.
func planGatewayOnly(s *op.Session, plan *setupPlan, schedule []string) error {
	dir := filepath.Dir(op.Absolute(s.ConfigFile))
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	folder, err := setup.NewFolder(dir)
	if err != nil {
		return err
	}

	*plan = setupPlan{settings: config.Settings{Schedule: schedule, Folders: []config.Folder{folder}}}
	s.Suggest(advice.Do(fmt.Sprintf("Only the folder of coffer's settings, %s, will be backed up, and the buckets that you add", dir),
		action.AddBucket))
	return nil
}

// finishSetup starts the service, and concludes the setup.
func (r *setupRun) finishSetup(ctx context.Context, s *op.Session, m *machine.Machine) (*SetupResult, error) {
	answer, ready, err := startBackups(ctx, s, m, &r.password)

	// Start the backups before presenting the card, because the owner may abort at that prompt.
	err = errors.Join(err, r.password.PresentNewCard(ctx, s, m))

	// Gaps do not stop the setup, but other errors do.
	if _, failed := op.SplitGaps(err); failed != nil {
		return nil, err
	}

	// A script starts the service in its own way. A person who has only answered questions would have no backups.
	if ready.text != "" && !answer.Service && r.guided(s) {
		ready = startMessage{}
		err = s.ReportGaps([]report.Gap{{
			Kind: report.Failed,
			Text: "Your choices are saved, but coffer cannot start automatically because this computer has no systemd.",
			Hint: advice.Do("Backups happen only while this program runs", service.Command("start")),
		}})
	}
	if ready.text != "" {
		tellStartMessage(s, ask.Success, ready)
	}
	noteFullDiskAccess(s)
	return &SetupResult{Outcome: op.OutcomeFromError(err), Installation: answer}, err
}

// startMessage is a message telling the user how backups will start.
type startMessage struct{ text, detail string }

func tellStartMessage(s *op.Session, tone ask.Tone, message startMessage) {
	s.Tell(tone, message.text, nil)
	if message.detail != "" {
		s.Detail("%s", message.detail)
	}
}

// startBackups starts the background service. It returns a summary for --json and a message about how backups will run.
// Without systemd, the message says how to start the service by hand. If starting fails for another reason, or the service
// cannot use a target, it shows the failure and returns an error with an empty message.
func startBackups(
	ctx context.Context, s *op.Session, m *machine.Machine, password *keys.PasswordDialog,
) (answer Installation, ready startMessage, err error) {
	// Without systemd, "coffer off" leaves the service running.
	if err := s.ReloadService(ctx, m.Settings); err != nil {
		return answer, ready, err
	}

	s.ShowStatus("Starting coffer")
	var incomplete error
	err = StartService(ctx, s, m)
	switch {
	case errors.Is(err, service.ErrNoSystemd):
		ready.text = "Ready. This computer has no systemd, so start the service yourself: " + service.Command("start").String()
	case errors.Is(err, service.ErrOnlyAtLogin):
		s.Tell(ask.Warning, human.Sentence(err.Error()), errhint.Of(err))
	case err != nil:
		again := errhint.Of(err).Or(advice.Do("Try again", action.StartService))
		incomplete = s.ReportGaps([]report.Gap{op.GapFromError(report.Failed, errhint.Advise(err, again))})
	default:
		ready = startMessage{text: AutostartMessage(), detail: "The first backup starts now."}
	}

	if gaps := targets.CheckServiceLogins(ctx, s, m.Targets()...); len(gaps) > 0 {
		ready = startMessage{}
		incomplete = errors.Join(incomplete, s.ReportGaps(gaps))
	}

	answer = Installation{Settings: s.ConfigFile, Service: err == nil || errors.Is(err, service.ErrOnlyAtLogin)}
	if card := password.NewCard(); card != nil {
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
func noteFullDiskAccess(s *op.Session) {
	if runtime.GOOS == "darwin" {
		// This process has the permissions of the terminal, so it cannot test those of the service.
		program, _ := os.Executable()
		s.Tell(ask.Warning, "macOS hides some of your files from coffer. To back them up, too:",
			advice.Lines(fmt.Sprintf(fullDiskAccess, program)))
	}
}

// offerDumps offers, during setup, to add a nightly dump for each database server in the chosen folders. If the user
// declines, the settings record that. If a test dump fails, none is added and the status keeps asking about the server.
//
// A system-wide setup also offers dumps for servers outside those folders. If it cannot prompt, it only warns about
// these servers.
func (r *setupRun) offerDumps(ctx context.Context, s *op.Session, settings *config.Settings) error {
	chosen := *withAbsolutePaths(settings.Folders)
	searched := chosen
	if s.ConfigFile == config.SystemFile {
		searched.Folders = []config.Folder{{Path: "/"}}
	}

	for _, server := range apps.Undumped(ctx, &searched) {
		if !r.Yes && s.Interactive {
			wanted, err := s.Confirm(ctx, "Save a dump each night", "Copy only its files", fmt.Sprintf("Save a dump of your %s server each night?\n"+
				"It runs in %s. Copies of its files may not work.", server.Name, human.Line(config.FolderName(server.Dir))))
			if err != nil {
				return err
			}
			if !wanted {
				for i, f := range chosen.Folders {
					f.AllowLiveDatabases = settings.Folders[i].AllowLiveDatabases
					settings.Folders[i].AllowLiveDatabases, _ = coverage.LiveDatabaseEntries(f, server.Dir)
				}
				continue
			}
		} else if !server.InFolders(&chosen) {
			s.Tell(ask.Warning, "The "+server.Name+" server is outside your folders.",
				advice.Do("To save a dump each night", action.AddFolder.For(config.FolderName(server.Dir)).KeepSudo()))
			continue
		}

		s.ShowStatus("Testing the dump")
		var notes problem.List
		dump, works := setup.TryDump(ctx, settings, server, nil, &notes)
		if !works {
			s.TellProblems(notes)
			continue
		}
		settings.Folders = append(settings.Folders, dump)
		s.Say("A dump of the %s server will be backed up each night, as %s.", server.Name, dump.Path)
	}
	return nil
}

// suggested marks c as the choice that coffer recommends.
func suggested(c ask.Choice) ask.Choice {
	c.Suggested = true
	return c
}
