package targets

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"coffer/app/op"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/machine/checkup"
	"coffer/machine/setup"
	"coffer/upstream"
	"coffer/upstream/s3"
)

// targetQuestion is the question for a new target.
const targetQuestion = "Where should the backups go?"

// DiskMenu adapts the list of disks from which the user chooses a target.
type DiskMenu struct {
	BackupSize  int64  // bytes to back up; disks with less free space are marked as too small
	moveSize    int64  // bytes to move; compared with a disk's capacity, because it may hold a copy of them already
	excludeUUID string // the UUID of a disk that is not offered
}

func (m DiskMenu) tooSmall(d disk.Disk) bool { return d.Free < m.BackupSize || d.Size < m.moveSize }

// Choose resolves location to a target and passes that target to the accept callback. If location is empty, it
// prompts for targets until the callback succeeds, or fails if it cannot prompt or --yes was given. It refuses a
// backed-up folder and a bucket behind rclone, and has the user confirm a disk with NTFS.
func (c Connector) Choose(
	ctx context.Context, s *op.Session, location string, lockDays int, yes bool, menu DiskMenu, accept Accept,
) error {
	for {
		// A callback must not ask, so this target is accepted only afterwards.
		var unconfirmed *config.Target
		err := c.chooseOnce(ctx, s, location, lockDays, yes, menu, func(t config.Target) error {
			if slices.ContainsFunc(c.Settings.Targets, t.SameAddress) {
				return accept(t)
			}
			if err := RefuseOwnSource(t, c.Settings.Folders); err != nil {
				return err
			}
			if err := refuseRcloneBucket(ctx, t); err != nil {
				return err
			}
			if !c.AllowNTFS && usesNTFS(t) {
				unconfirmed = &t
				return nil
			}
			return accept(t)
		})
		if err != nil || unconfirmed == nil {
			return err
		}

		confirmed, err := ConfirmNTFS(ctx, s, *unconfirmed, !yes && s.Interactive)
		if err != nil {
			return err
		}
		if confirmed {
			return accept(*unconfirmed)
		}
		location = ""
	}
}

// chooseOnce is [Connector.Choose] without its checks of c.Settings and the file system.
func (c Connector) chooseOnce(
	ctx context.Context, s *op.Session, location string, lockDays int, yes bool, menu DiskMenu, accept Accept,
) error {
	if err := checkLockDays(lockDays); err != nil {
		return err
	}

	use := func(t config.Target) error {
		t.Lock = complianceLock(lockDays)
		if lockDays != 0 && !IsBucket(t) {
			return op.Usagef("only a bucket can lock backups")
		}
		if err := machine.RefuseCloudFolder(t); err != nil {
			return err
		}
		return accept(t)
	}

	if location != "" {
		t, err := c.Resolve(ctx, s, location, complianceLock(lockDays), !yes && s.Interactive)
		if err != nil {
			return err
		}
		return use(t)
	}
	if yes || !s.Interactive {
		return errhint.Advise(op.Usagef("where should the backups go?"),
			advice.Do("", action.Setup.With(action.Target("PLACE"))).Do("Or", action.AddTarget.For("PLACE")))
	}

	// Attach a remedy to input errors that have no hint of their own.
	return c.Ask(ctx, s, targetQuestion, menu, func(t config.Target) error {
		err := use(t)
		_, remedy := op.Explain(err)
		switch at, _ := t.Location(); {
		case err == nil || machine.HintOf(err) != nil:
			return err
		case at.Kind == config.KindRclone:
			remedy = advice.Do("Check the address. A cloud drive needs its own setup first",
				action.Shell("rclone config"))
		case t.URL != "":
			remedy = advice.Say("Check the address.")
		}
		return errhint.Advise(err, remedy)
	})
}

// parseTarget returns the target configuration for location, which is a folder or an address. Quotes, spaces
// and the like around location are ignored, unless it is valid with them, because an existing target may have them.
func parseTarget(location string) (config.Target, error) {
	t, err := parseExactly(location)
	trimmed := config.TrimStray(location)
	if err != nil && trimmed != location && trimmed != "" {
		t, err = parseExactly(trimmed)
	}

	// A list of places is the better explanation.
	if listErr := config.CheckNewAddress(trimmed); err != nil && listErr != nil {
		return t, op.UsageError{Err: listErr}
	}
	return t, err
}

func parseExactly(location string) (config.Target, error) {
	path := nativeAddress(location)
	if !strings.Contains(location, ":") {
		path = op.Absolute(location)
	}
	t, err := setup.NewTarget(path)
	if errors.Is(err, setup.ErrNoFolder) && !filepath.IsAbs(location) && strings.Index(location, ".") > 0 {
		// The user may mean HOST/BUCKET.
		err = errhint.Advise(err, errhint.Of(err).Say("An address starts with https:// or sftp://."))
	}
	return t, err
}

// Resolve returns the target configuration for location. For a bucket, it tests and stores the access key from the
// environment (see [Connector.testAccessKey]). If this machine has no credentials at all and the last argument is true, it
// prompts for an access key.
func (c Connector) Resolve(ctx context.Context, s *op.Session, location string, lock config.Lock, mayPrompt bool) (config.Target, error) {
	t, err := parseTarget(location)
	if err != nil || !IsBucket(t) {
		return t, err
	}
	t.Lock = lock
	if err := c.applyLogin(s, &t); err != nil || t.IAM {
		return t, err
	}

	access, secret, ok := accessKeyFromEnv()
	switch {
	case ok:
		err = c.testAccessKey(ctx, s, &t, access, secret)
	case s3.HasDefaultKey():
	case !mayPrompt:
		err = errhint.With(fmt.Errorf("there is no access key for %s", t.URL),
			"Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or add --iam to use the role of this cloud server.")
	default:
		err = c.AskAccessKey(ctx, s, t, func(withKey config.Target) error {
			t = withKey
			return nil
		})
	}
	return t, err
}

// accessKeyFromEnv returns the access key in the environment, and whether there is one to save. A key with a session token is
// temporary, so it is not saved.
func accessKeyFromEnv() (access, secret string, ok bool) {
	access, secret, token := s3.KeyFromEnv()
	return access, secret, access != "" && token == ""
}

// targetKind is a kind of target that needs an address or a path.
type targetKind struct {
	choice ask.Choice
	text   string
	fields []ask.Field // the address or path, and then accessKeyFields for a bucket
}

// accessKeyFields ask for the access key of a bucket. They are required, because coffer would otherwise sign requests to a
// typed address with the keys of its environment.
var accessKeyFields = []ask.Field{
	{Label: "Access key", Kind: ask.Code, Check: op.Required},
	{Label: "Secret key", Kind: ask.Hidden, Check: op.Required},
}

// targetKinds follow the disks in the list of targets.
var targetKinds = []targetKind{
	{
		choice: ask.Choice{Value: "bucket", Name: "Online storage (S3 bucket)", Icon: "cloud", Rare: true},
		text:   "Your provider shows the address and the two keys.",
		fields: append([]ask.Field{addressField("https://s3.example.org/anna-backups")}, accessKeyFields...),
	},
	{
		choice: ask.Choice{Value: "server", Name: "A NAS or server (SSH)", Icon: "server", Rare: true},
		text:   "This computer must be able to log in there with an SSH key.",
		fields: []ask.Field{addressField("sftp://anna@nas.example.org/backups")},
	},
	{
		choice: ask.Choice{Value: "rclone", Name: "A cloud drive (rclone)", Icon: "cloud", Rare: true},
		text:   "The drive must be set up in rclone.",
		fields: []ask.Field{addressField("rclone:drive:backups")},
	},
	{
		choice: ask.Choice{Value: "folder", Name: "A folder", Icon: "folder", Rare: true},
		fields: []ask.Field{{Label: "Folder", Kind: ask.Folder, Check: op.Required}},
	},
}

func addressField(example string) ask.Field {
	return ask.Field{Label: "Address", Example: example, Check: func(typed string) error {
		if _, err := config.ParseURL(nativeAddress(config.TrimStray(typed))); err != nil {
			return errhint.With(err, "An address looks like "+example+".")
		}
		return nil
	}}
}

// The value of a disk in the list of targets begins with diskPrefix, and a path or an address that is typed instead of
// a choice begins with typedPrefix.
const (
	diskPrefix  = "disk:"
	typedPrefix = "typed:"
)

// listTargetChoices returns the disks that are plugged in now, and then the other targets.
func listTargetChoices(ctx context.Context, menu DiskMenu) (all []ask.Choice) {
	disks, err := setup.Disks(ctx)
	for _, d := range disks {
		if d.UUID == menu.excludeUUID {
			continue
		}

		c := ask.Choice{Value: diskPrefix + d.UUID, Name: cmp.Or(d.Label, "USB disk"), Detail: d.DescribeSpace(), Icon: "disk"}
		if d.Path != "" {
			c.Used = d.Size - d.Free
			c.Size = d.Size
			c.Need = max(menu.BackupSize, menu.moveSize)
		}
		if menu.tooSmall(d) {
			c.Warning = "too small"
		}
		all = append(all, c)
	}

	// With several disks, only the user knows which one is meant for backups.
	if fitting := slices.DeleteFunc(slices.Clone(all), func(c ask.Choice) bool { return c.Warning != "" }); len(fitting) == 1 {
		all[slices.Index(all, fitting[0])].Suggested = true
	}

	if len(all) == 0 || err != nil {
		c := ask.Choice{Name: "Plug in a USB disk", Detail: "It will appear here.", Icon: "disk"}
		if err != nil {
			c.Warning = human.Sentence("coffer cannot list all disks: " + err.Error())
		}
		all = append(all, c)
	}

	for _, kind := range targetKinds {
		kind.choice.Folded = true
		all = append(all, kind.choice)
	}
	return all
}

// Accept is called with the target that the user chose, and may return an error to have them choose again. It
// must not ask questions.
type Accept func(config.Target) error

// Ask prompts for a target until accept succeeds.
//
// It starts with a menu. Picking a disk or typing an address completes the answer, except that a bucket also needs
// its access key. Picking a kind of target leads to a prompt for its address.
func (c Connector) Ask(ctx context.Context, s *op.Session, question string, menu DiskMenu, accept Accept) error {
	if c.Login.IAM {
		return op.Usagef("--iam needs the address of a bucket")
	}

	var typedBucket *config.Target
	list := ask.Question{
		Title:    question,
		Choices:  func() []ask.Choice { return listTargetChoices(ctx, menu) },
		More:     "Somewhere else",
		Shortcut: func(line string) (string, bool) { return typedPrefix + line, strings.ContainsAny(line, `/\:`) },
	}
	if menu.BackupSize > 0 {
		list.Text = fmt.Sprintf("Your files need %s. Nothing on the disk will be erased.", human.Size(menu.BackupSize))
	}

	// Handle targets that need no further input here, so that an error returns to the menu.
	list.Check = func(answer ask.Answer) error {
		if uuid, ok := strings.CutPrefix(answer[0], diskPrefix); ok {
			t, err := setup.NewDiskTarget(ctx, uuid)
			if err != nil {
				return err
			}
			return accept(t)
		}

		location, ok := strings.CutPrefix(answer[0], typedPrefix)
		if !ok {
			return nil
		}
		t, err := ParseTyped(location)
		if err != nil {
			return err
		}
		if IsBucket(t) {
			typedBucket = &t
			return nil
		}
		return accept(t)
	}

	// The step lets Back lead from the address to the list.
	return ask.Steps(ctx, ask.Step{Run: func(ctx context.Context) error {
		typedBucket = nil
		answer, err := s.Ask(ctx, list)
		if err != nil {
			return err
		}
		if typedBucket != nil {
			return c.AskAccessKey(ctx, s, *typedBucket, accept)
		}

		if answer[0] == targetKinds[0].choice.Value {
			return c.askProvider(ctx, s, accept)
		}
		for _, kind := range targetKinds {
			if kind.choice.Value == answer[0] {
				return c.askAddress(ctx, s, kind, accept)
			}
		}
		return nil
	}})
}

// askAddress prompts for the address of a target of the given kind, and passes the resulting target to the accept
// callback. It repeats the prompt until the callback succeeds.
func (c Connector) askAddress(ctx context.Context, s *op.Session, kind targetKind, accept Accept) error {
	q := ask.Question{Title: kind.choice.Name, Text: kind.text, Fields: kind.fields, Button: "Back up there"}
	if c.Existing {
		q.Button = "Open the backups"
	}
	q.Check = func(answer ask.Answer) error { return c.acceptAddress(ctx, s, answer[0], answer[1:], accept) }
	_, err := s.Ask(ctx, q)
	return err
}

// acceptAddress passes the target at a typed address to accept. keys holds the answers to [accessKeyFields], if there are any.
func (c Connector) acceptAddress(ctx context.Context, s *op.Session, address string, keys []string, accept Accept) error {
	t, err := ParseTyped(address)
	if err != nil {
		return err
	}

	switch {
	case IsBucket(t) && len(keys) == 0:
		err := errors.New("this is the address of online storage")
		return errhint.With(err, fmt.Sprintf("Go back and choose %q.", targetKinds[0].choice.Name))
	case IsBucket(t):
		if err := c.testAccessKey(ctx, s, &t, keys[0], keys[1]); err != nil {
			return err
		}
	}
	return accept(t)
}

// ParseTyped is [parseTarget] for interactive input. It rejects rclone options, because they can run arbitrary
// programs, which the web UI must not allow.
func ParseTyped(location string) (config.Target, error) {
	t, err := parseTarget(location)
	if at, _ := t.Location(); err == nil && at.HasOptions() {
		err := errors.New("the address may only name an rclone remote, without options: rclone:NAME:PATH")
		return config.Target{}, errhint.With(err, "Give the remote a name first: rclone config")
	}
	return t, err
}

// AskAccessKey prompts for the access key of the bucket t, tests the key, and passes the updated target to the accept
// callback. It repeats the prompt until both the test and the callback succeed.
func (c Connector) AskAccessKey(ctx context.Context, s *op.Session, t config.Target, accept Accept) error {
	if !s.Interactive {
		return errhint.With(op.Usagef("missing access key"), "Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.")
	}

	q := ask.Question{Title: fmt.Sprintf("Enter the access key for %q", t.Name), Text: t.URL, Fields: accessKeyFields, Button: "Use this key"}
	q.Check = func(answer ask.Answer) error {
		if err := c.testAccessKey(ctx, s, &t, answer[0], answer[1]); err != nil {
			return err
		}
		return accept(t)
	}
	_, err := s.Ask(ctx, q)
	return err
}

// testAccessKey tests S3 credentials against the bucket t and configures t to use them. Normally it tests reading and
// writing, and saves them to files. A read-only session tests only reading and keeps them in memory.
//
// So that recovery stays possible, being able to read the backups is enough in two cases: the bucket is full, or it
// refuses writes and this machine is not set up yet.
func (c Connector) testAccessKey(ctx context.Context, s *op.Session, t *config.Target, access, secret string) error {
	s.ShowStatus("Testing the access key")

	// A hidden field keeps the spaces around a pasted text.
	secret = strings.TrimSpace(secret)

	// A role would take precedence over the key.
	t.IAM = false
	if err := c.ApplyCA(s, t); err != nil {
		return err
	}

	var mayDelete bool
	var err error
	if c.ReadOnly {
		t.Keys = &config.AccessKeys{Access: access, Secret: secret}
		_, err = c.Inspect(ctx, s, *t)
	} else {
		// A limit on the size of uploads must neither delay nor prevent a recovery.
		large := !c.Existing
		mayDelete, err = machine.UseAccessKeys(ctx, s.ConfigFile, t, access, secret, large)
	}

	// A machine that is set up must not exchange its key for one that cannot back up.
	_, noSettings := os.Lstat(s.ConfigFile)
	readingSuffices := errors.Is(err, upstream.ErrFull) || (machine.IsWriteRefused(err) && noSettings != nil)
	if readingSuffices && c.readsBackups(ctx, s, *t, access, secret) {
		s.Warn("coffer can read the backups there, but cannot add new ones: %v", err)
		return machine.SaveAccessKeys(s.ConfigFile, t, access, secret)
	}

	if errors.Is(err, upstream.ErrDenied) {
		return errhint.Advise(upstream.ErrDenied, advice.Say("Check the access key and the secret key.").Then(bucketInHostHint(t.URL)))
	}
	if hint := bucketInHostHint(t.URL); err != nil && hint != nil {
		return errhint.Advise(fmt.Errorf("coffer cannot use %s: %w", t.URL, err), hint.Then(errhint.Of(err)))
	}
	if errors.Is(err, s3.ErrNoBucket) {
		at, _ := t.Location() // the request was sent there
		return errhint.With(errhint.Reword(err, fmt.Sprintf("there is no bucket %q at %s", at.Bucket, at.Endpoint)), s3.NoBucketHint)
	}
	if errors.Is(err, upstream.ErrFull) || errors.Is(err, upstream.ErrUnavailable) || errhint.Of(err) != nil {
		return fmt.Errorf("coffer cannot use %s: %w", t.URL, err)
	}
	if err != nil {
		return errhint.With(fmt.Errorf("coffer cannot use %s: %w", t.URL, err), "Check the address and the access key.")
	}

	switch {
	case mayDelete:
		s.Say("coffer can write, read and delete there.")
	case !c.ReadOnly:
		s.Say("coffer can write and read there. This access key cannot delete, so another computer must free space.")
	}
	return nil
}

// readsBackups reports whether the given S3 credentials can read backups from the bucket t.
func (c Connector) readsBackups(ctx context.Context, s *op.Session, t config.Target, access, secret string) bool {
	t.Keys = &config.AccessKeys{Access: access, Secret: secret}
	_, err := c.Inspect(ctx, s, t)
	return err == nil
}

// Prepare warns if a new target has problematic bucket settings or less free space than the given number of
// bytes. If the target is a disk that any computer can read, it also copies the standalone restore programs there. In
// non-interactive mode, they are copied only if the programs parameter is true.
func Prepare(ctx context.Context, s *op.Session, t *machine.Target, need int64, programs bool) {
	s.TellProblems(checkup.Bucket(ctx, t))

	// Only warn, because the files may fit after compression.
	if free, err := t.Backend().Free(ctx); err == nil && free < need {
		s.Tell(ask.Warning, fmt.Sprintf("%q has %s free, but your files take %s, so they may not fit.", t.Name,
			human.Size(free), human.Size(need)),
			advice.Say("You can exclude some files, or add a larger disk."))
	}

	wanted := programs || s.Interactive
	if !wanted || !t.RestorePrograms().Applicable() {
		return
	}
	s.ShowStatus("Copying the restore programs")
	if err := t.RestorePrograms().Add(); err != nil {
		// The backups do not need them.
		s.Warn("The restore programs are not on %q: %v", t.Name, err)
		return
	}
	s.Done("With the key, %q restores your files on any computer: see \"READ ME.txt\" with the backups.", t.Name)
}
