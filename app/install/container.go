package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"coffer/app/gateway"
	"coffer/app/keys"
	"coffer/app/op"
	"coffer/app/sources"
	"coffer/app/targets"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/daemon/service"
	"coffer/daemon/service/endpoint"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/errhint"
	"coffer/internal/secret"
	"coffer/internal/sleep"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/machine/recovery"
	"coffer/machine/setup"
	"coffer/machine/sheet"
	"coffer/seal"
)

// Environment variables that configure a container. Secrets may also be passed in files; see [secretFromEnv].
const (
	TargetsVariable  = "COFFER_TARGETS"
	foldersVariable  = "COFFER_FOLDERS"
	metricsVariable  = "COFFER_METRICS"
	bucketVariable   = "COFFER_BUCKET"
	noBackupVariable = "COFFER_NO_BACKUP"
	cacheVariable    = "COFFER_CACHE_SIZE"
	secretVariable   = "COFFER_SECRET_KEY"
	paperKeyVariable = "COFFER_PAPER_KEY"
)

// containerHost is the name of a container in its backups. Its real host name changes each time it is created.
const containerHost = "container"

// minSecret is the length of the shortest secret key that the service accepts.
const minSecret = 8

var newKeyHint = advice.Do("Create one", action.MakeContainerKey).Say(
	"Pass it to the container in " + paperKeyVariable + "_FILE or " + paperKeyVariable + ", and keep a copy elsewhere.")

// ContainerSettings holds the configuration read from the environment.
type ContainerSettings struct {
	connector targets.Connector
	locations []string
	folders   []string
	metrics   string               // the address to listen on; may be empty
	bucket    string               // may be empty
	backup    gateway.BackupChoice // of the bucket
	cacheSize *config.Size         // nil leaves the setting as it is
	secret    string
	key       seal.Key

	confirmed []string // the locations that the user knows to be empty
}

// PrepareBucket creates the container's bucket if necessary, once the service answers. It never turns on a backup that
// the user has declined. It keeps trying while the S3 gateway's target is offline.
func PrepareBucket(ctx context.Context, s *op.Session, m *machine.Machine, c ContainerSettings) error {
	// If a bucket with a backup is gone, an empty one would mislead the clients until it is restored.
	if c.bucket == "" || m.Settings.BacksUpBucket(c.bucket) {
		return nil
	}
	if err := awaitService(ctx, m); err != nil {
		return err
	}

	for {
		backedUp := false
		err := service.NewClient(m.Settings.Control).TestEndpoint(ctx)
		if err == nil {
			backedUp, err = gateway.CreateBucket(ctx, s, m, c.bucket, c.backup)
		}
		if err == nil {
			reportBucket(s, c.bucket, backedUp)
			return nil
		}

		s.Warn("The bucket %q cannot be used yet: %v", c.bucket, err)
		if !sleep.For(ctx, time.Minute) {
			return ctx.Err()
		}
	}
}

func reportBucket(s *op.Session, name string, backedUp bool) {
	s.Done("The bucket %q is ready.", name)
	if backedUp {
		s.Detail("Its backup is a second copy, which takes about its size on each target. %s=true leaves it out.", noBackupVariable)
	} else {
		s.Suggest(advice.Do("It is not backed up. To change this", action.BackUpBucket.For(name)))
	}
}

// awaitService waits until the service answers.
func awaitService(ctx context.Context, m *machine.Machine) error {
	for {
		if _, err := service.NewClient(m.Settings.Control).Status(ctx); !errors.Is(err, service.ErrNotRunning) {
			return err
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// ReadContainerSettings reads and validates the container's environment variables. They must supply the backup key,
// because a key generated inside the container would be lost along with its volume.
func ReadContainerSettings(s *op.Session, login targets.Login) (c ContainerSettings, err error) {
	c.connector.Login = login
	c.locations = strings.Fields(os.Getenv(TargetsVariable))
	c.folders = strings.Fields(os.Getenv(foldersVariable))
	c.metrics = os.Getenv(metricsVariable)
	c.bucket = os.Getenv(bucketVariable)
	if len(c.locations) == 0 || (len(c.folders) == 0 && c.bucket == "") {
		err := op.Usagef("the container needs %s, and %s or %s", TargetsVariable, foldersVariable, bucketVariable)
		return c, errhint.Do(err, "All variables", action.ExplainContainer)
	}
	if c.backup, err = backupChoiceFromEnv(); err != nil {
		return c, err
	}
	if c.cacheSize, err = cacheSizeFromEnv(); err != nil {
		return c, err
	}
	if c.secret, err = secretFromEnv(s, secretVariable); err != nil {
		return c, err
	}
	if err := c.checkBucket(); err != nil {
		return c, err
	}

	paper, err := secretFromEnv(s, paperKeyVariable)
	if err != nil {
		return c, errhint.Advise(err, newKeyHint)
	}
	if paper == "" || inVolume(s, os.Getenv(paperKeyVariable+"_FILE")) {
		return c, errhint.Advise(op.Usagef("the key would exist only inside this container and be lost with it"),
			newKeyHint)
	}
	if c.key, err = keyring.ParsePaper(paper); err != nil {
		return c, fmt.Errorf("%s: %w", paperKeyVariable, err)
	}
	return c, nil
}

// backupChoiceFromEnv returns what the environment says about the bucket's backup.
func backupChoiceFromEnv() (gateway.BackupChoice, error) {
	value := os.Getenv(noBackupVariable)
	noBackup, err := strconv.ParseBool(value)
	switch {
	case value == "":
		return gateway.BackupIfNew, nil
	case err != nil:
		return 0, op.Usagef(`%s must be "true" or "false"`, noBackupVariable)
	case noBackup:
		return gateway.BackupOff, nil
	}
	return gateway.BackupUnlessDeclined, nil
}

// checkBucket validates the name and the secret of the bucket, if there is one.
func (c ContainerSettings) checkBucket() error {
	if c.bucket == "" {
		return nil
	}
	if err := machine.CheckBucketName(c.bucket); err != nil {
		return fmt.Errorf("%s: %w", bucketVariable, op.UsageError{Err: err})
	}
	if len(c.secret) < minSecret {
		err := op.Usagef("%s needs at least %d characters", secretVariable, minSecret)
		return errhint.With(err, "Use a random one, such as the output of: openssl rand -hex 20")
	}
	return nil
}

// ProtectVolume makes the settings and the secrets private again; see [secret.UndoFSGroup]. It does not walk the whole
// volume, because the user's own folders may be mounted inside it. A failure is only a warning, since the file may be
// mounted read-only, and a secret that remains exposed is rejected when it is read.
func ProtectVolume(s *op.Session) {
	// An interrupted first start leaves a key, but no settings. Invalid settings are reported later.
	stateDir := config.DefaultStateDir()
	if settings, err := config.Load(s.ConfigFile); err == nil {
		stateDir = settings.StateDir
	}

	failed := secret.UndoFSGroup(s.ConfigFile)
	for _, dir := range []string{stateDir, filepath.Join(filepath.Dir(s.ConfigFile), machine.SecretsFolder)} {
		entries, err := os.ReadDir(dir)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		failed = errors.Join(failed, err, secret.UndoFSGroup(dir))
		for _, entry := range entries {
			if !entry.IsDir() {
				failed = errors.Join(failed, secret.UndoFSGroup(filepath.Join(dir, entry.Name())))
			}
		}
	}
	if failed != nil {
		s.Warn("The volume's group still has access to coffer's files: %v", failed)
	}
}

// secretFromEnv returns the value of the environment variable name, or the contents of the file given by name_FILE.
// It unsets the variable so that commands run by the service do not inherit it.
func secretFromEnv(s *op.Session, name string) (string, error) {
	value := os.Getenv(name)
	file := os.Getenv(name + "_FILE")
	if file == "" {
		return value, os.Unsetenv(name)
	}
	if value != "" {
		return "", op.Usagef("both %s and %[1]s_FILE are set", name)
	}

	value, err := s.ReadSecret(file)
	if err != nil {
		return "", fmt.Errorf("%s_FILE: %w", name, err)
	}
	return value, nil
}

// inVolume reports whether path is in the configuration directory, which is the volume of the container.
func inVolume(s *op.Session, path string) bool {
	_, inside := config.Within(filepath.Dir(op.Absolute(s.ConfigFile)), op.Absolute(path))
	return path != "" && inside
}

// ApplyContainerSettings configures coffer from the environment of its Docker or Podman container. It runs the setup on
// the first start, and always verifies that c has the right encryption key. It then adds the settings in c to the
// configuration file, without removing any, and notes in c whether the bucket is new.
//
// If c has not changed since the last start, no target is contacted, so the container can start while one is offline.
func ApplyContainerSettings(ctx context.Context, s *op.Session, c *ContainerSettings) (*machine.Machine, error) {
	isNew := !disk.Exists(s.ConfigFile)
	if isNew {
		if err := setUpContainer(ctx, s, *c); err != nil {
			return nil, err
		}
	}
	m, err := s.OpenToWrite()
	if err != nil {
		return nil, err
	}

	// Own begins with the newest key, so a later index means a replaced key.
	switch slices.IndexFunc(m.Ring.State().Own, c.key.Equal) {
	case -1:
		err := fmt.Errorf("%s does not belong to the volume of this container: %w", paperKeyVariable, seal.ErrKey)
		return nil, errhint.With(err, "Use the paper key with which the container was first started.")
	case 0:
	default:
		s.Warn("The key was replaced. Put the new paper key into %s.", paperKeyVariable)
	}

	for _, location := range c.locations {
		if m, err = addContainerTarget(ctx, s, *c, m, location); err != nil {
			return nil, err
		}
	}

	// The environment holds the key and the targets, so it serves as the container's recovery sheet.
	if err := sheet.RecordKey(m.Settings.StateDir, sheet.KeyPage(c.key, m.Settings.Targets)); err != nil {
		return nil, err
	}
	if c.bucket != "" {
		// As with "s3 add", a bucket counts as new if its access key is.
		if !slices.ContainsFunc(m.Settings.S3.Keys, func(k config.S3Key) bool { return k.AccessKey == c.bucket }) {
			c.backup = cmp.Or(c.backup, gateway.BackupUnlessDeclined)
		}
		if m, err = gateway.EnableInContainer(s, m, c.bucket, c.secret); err != nil {
			return nil, err
		}
	}

	// The lost container is still recorded as the gateway's owner, and may have moved the objects after its last
	// backup.
	if isNew && m.Settings.S3.Listen != "" {
		if m, err = c.takeOverGateway(ctx, s, m); err != nil {
			return nil, err
		}
	}

	// These come last, because the next start would not repeat the takeover after a mistake in them.
	for _, path := range c.folders {
		if m, err = addContainerFolder(s, m, op.Absolute(path)); err != nil {
			return nil, fmt.Errorf("%s: %w", foldersVariable, err)
		}
	}
	if c.bucket != "" && c.backup == gateway.BackupOff {
		if err := gateway.SetBackup(ctx, s, m, c.bucket, false); err != nil {
			return nil, fmt.Errorf("%s: %w", noBackupVariable, err)
		}
	}
	if m, err = applyFolderChoices(ctx, s, m); err != nil {
		return nil, err
	}
	if c.metrics != "" && c.metrics != m.Settings.Metrics.Listen {
		if err := config.Edit(s.ConfigFile, func(cfg *config.Settings) { cfg.Metrics.Listen = c.metrics }); err != nil {
			return nil, fmt.Errorf("%s: %w", metricsVariable, err)
		}
	}
	if old := m.Settings.S3.CacheSize; c.cacheSize != nil && (old == nil || *old != *c.cacheSize) {
		if err := config.Edit(s.ConfigFile, func(cfg *config.Settings) { cfg.S3.CacheSize = c.cacheSize }); err != nil {
			return nil, fmt.Errorf("%s: %w", cacheVariable, err)
		}
	}
	return s.OpenToWrite()
}

// takeOverGateway makes a new container the owner of the gateway's objects. It returns the machine with the new settings.
func (c ContainerSettings) takeOverGateway(ctx context.Context, s *op.Session, m *machine.Machine) (*machine.Machine, error) {
	if err := endpoint.FollowMoves(ctx, m); err != nil {
		return nil, err
	}
	const takeOver = true
	if err := gateway.Claim(ctx, s, m, takeOver); err != nil {
		return nil, err
	}

	// The takeover has dropped the bucket's key if its secret is revoked. The status reports that only while the settings have it.
	m, err := s.OpenToWrite()
	if err != nil || c.bucket == "" {
		return m, err
	}
	return gateway.EnableInContainer(s, m, c.bucket, c.secret)
}

// cacheSizeFromEnv returns the size of the gateway's cache, or nil if the variable is not set.
func cacheSizeFromEnv() (*config.Size, error) {
	text := os.Getenv(cacheVariable)
	if text == "" {
		return nil, nil
	}
	size, err := config.ParseSize(text)
	if err != nil {
		return nil, op.Usagef("%s: %v", cacheVariable, err)
	}
	return &size, nil
}

// addContainerFolder adds the folder at path, unless m has it. It returns the machine with the new settings.
func addContainerFolder(s *op.Session, m *machine.Machine, path string) (*machine.Machine, error) {
	if _, err := sources.Lookup(m.Settings, path); err == nil {
		return m, nil
	}

	folder, err := sources.New(m.Settings, path, nil)
	if err != nil {
		return nil, err
	}
	if err := config.Add(s.ConfigFile, &config.Settings{Folders: []config.Folder{folder}}); err != nil {
		return nil, err
	}
	return s.OpenToWrite()
}

// containerTarget returns the target configuration for location, saving the access key if it is a bucket.
func containerTarget(ctx context.Context, s *op.Session, c ContainerSettings, location string) (config.Target, error) {
	const mayPrompt = false
	t, err := c.connector.Resolve(ctx, s, location, config.Lock{}, mayPrompt)
	switch {
	case errors.Is(err, setup.ErrNoFolder):
		return t, errhint.With(err,
			"Mount a folder from the host there, for example with: docker run -v /mnt/disk:"+location)
	case err == nil && t.URL == "" && inVolume(s, location):
		err := op.Usagef("the target %s is in the container's volume and would be lost with it", location)
		return t, errhint.With(err, "Use a folder from the host, or a bucket.")
	case err == nil && t.URL == "" && !machine.HasBackups(t.Dir()):
		err = c.checkNewFolder(t)
	}
	return t, err
}

// addContainerTarget adds the target at location. If m has it, only its access key is updated. It returns the machine with
// the new settings.
func addContainerTarget(
	ctx context.Context, s *op.Session, c ContainerSettings, m *machine.Machine, location string,
) (*machine.Machine, error) {
	if t := targets.At(m, location); t != nil {
		if err := targets.AdoptAccessKey(s, t.Target); err != nil {
			return nil, fmt.Errorf("saving the access key for %s: %w", location, err)
		}
		return s.OpenToWrite()
	}

	t, err := containerTarget(ctx, s, c, location)
	if err != nil {
		return nil, err
	}
	if t.URL == "" && !machine.HasBackups(t.Dir()) {
		if err := c.checkEmpty([]string{location}); err != nil {
			return nil, err
		}
	}
	m.UniqueName(&t)
	if err := m.AddTarget(ctx, t); err != nil {
		return nil, err
	}
	return s.OpenToWrite()
}

// setUpContainer initializes an empty volume, by recovering from the targets if they have backups and from scratch
// otherwise.
func setUpContainer(ctx context.Context, s *op.Session, c ContainerSettings) error {
	var all, used []config.Target
	var empty, emptyFolders []string
	for _, location := range c.locations {
		t, err := containerTarget(ctx, s, c, location)
		if err != nil {
			return err
		}
		all = append(all, t)

		// An offline target must be an error, or the container might start over and serve an empty bucket.
		_, err = c.connector.Inspect(ctx, s, t, c.key)
		switch {
		case err == nil:
			used = append(used, t)
		case errors.Is(err, targets.ErrSimilarAddress) && !slices.Contains(c.confirmed, location):
			hint := errhint.Of(err).Do("To use the empty one instead", action.FillContainer.With(action.Empty(location)))
			return errhint.Advise(fmt.Errorf("%s: %w", location, err), hint)
		case errors.Is(err, keyring.ErrNotSetUp), errors.Is(err, fs.ErrNotExist):
			empty = append(empty, location)
			if t.URL == "" {
				emptyFolders = append(emptyFolders, location)
			}
		default:
			return fmt.Errorf("%s: %w", location, err)
		}
	}

	if len(used) > 0 {
		// A target may be set up, and have no backup yet. Then there is nothing to recover.
		if err := recoverContainer(ctx, s, c, used, empty); !errors.Is(err, catalog.ErrNoBackups) {
			return err
		}
		if err := c.checkEmpty(empty); err != nil {
			return err
		}
	}

	// A bucket that answers cannot be an unmounted disk, so a container with only new buckets needs no first step.
	if err := c.checkEmpty(emptyFolders); err != nil {
		return err
	}

	// The setup takes only the first target. The caller adds the others.
	settings := &config.Settings{Host: containerHost, Targets: all[:1]}
	paper := keys.PaperMethod()
	_, err := setup.Create(ctx, s.ConfigFile, settings, c.key, paper)
	return err
}

// recoverContainer restores a lost container's configuration, including its buckets and access keys, and
// reinitializes any of its targets that are now empty.
func recoverContainer(
	ctx context.Context, s *op.Session, c ContainerSettings, used []config.Target, empty []string,
) error {
	// The final names of the targets come from the settings in the backup. Until then, the names need only differ.
	for i := range used {
		used[i].Name = fmt.Sprintf("%s %d", used[i].Name, i+1)
	}

	r := &recoveryRun{From: containerHost, NoFiles: true}
	s.ShowStatus("Opening your backups")
	search, err := recovery.Find(ctx, s.ConfigFile, &config.Settings{Targets: used}, []seal.Key{c.key}, time.Time{})
	if err != nil {
		return err
	}
	chosen, err := r.chooseMachine(ctx, s, search.Machines)
	if err != nil {
		return errhint.With(err, "These backups belong to another computer. Give the container its own targets.")
	}
	if err := c.checkEmpty(empty); err != nil {
		return err
	}
	takeover, err := search.TakeOver(ctx, chosen, unattended{})
	if err != nil {
		return err
	}
	m := takeover.Machine

	noteUnknownSettings(s, takeover.UnknownSettings)
	for _, gap := range takeover.Gaps {
		if gap.Kind == report.ReplacedKey {
			return errhint.With(errors.New(gap.Text), "Put the new paper key into "+paperKeyVariable+".")
		}
		s.Warn("%s", gap.Text)
	}

	// A container would go on to serve old data, and nobody reads the log of one that runs.
	if takeover.MovedAway {
		return errhint.Advise(errors.New("the backups have moved to another place"),
			advice.Say("Put that place into "+TargetsVariable+".").Do("If it is lost", action.RecoverContainer))
	}
	s.Note("The volume was empty, so the settings come from the last backup.")
	suggestJoiningVault(s, m)

	for _, location := range empty {
		if err := recreateTarget(ctx, s, targets.At(m, location)); err != nil {
			return fmt.Errorf("%s: %w", location, err)
		}
	}
	if err := r.postponeFolders(ctx, s, takeover.Plan); err != nil {
		return err
	}
	_, err = takeover.Finish(ctx)
	return err
}

// unattended is the [recovery.Prompter] of a container. There is nobody to ask, so it never uses a snapshot with a replaced
// key, which an attacker may have forged.
type unattended struct{}

func (unattended) PreferUntrusted(_ context.Context, _, _ *snapshot.Snapshot) (bool, error) {
	return false, nil
}

func (unattended) ConfirmOldKey(context.Context, *snapshot.Snapshot) error {
	return errhint.Do(errors.New("the last backup has a key that was replaced"), "If it is yours", action.RecoverContainer)
}

func (unattended) SupplyAccessKey(context.Context, *config.Target) (bool, error) { return false, nil }

func (unattended) SupplyCA(*config.Target) error { return nil }

// postponeFolders leaves the watched folders as they are, because they may have outlived the container and have newer files.
// As after any recovery without files, the status reports their last backup until the user restores or dismisses it.
func (r *recoveryRun) postponeFolders(ctx context.Context, s *op.Session, plan *recovery.Plan) error {
	if !slices.ContainsFunc(plan.Machine.Settings.Folders, func(f config.Folder) bool { return f.OnDisk() }) {
		return nil
	}
	s.Tell(ask.Warning, "The watched folders were not restored.", advice.Do("To see how to get missing files", action.ShowStatus))
	_, err := r.restoreFolders(ctx, s, plan, trust{})
	return err
}

// recreateTarget sets up t again after its storage was found empty, and does nothing if t is nil. If t held the data of
// coffer's S3 gateway, the gateway's buckets are not recreated. Until the user restores them, S3 clients then get an
// error rather than a misleading empty listing.
func recreateTarget(ctx context.Context, s *op.Session, t *machine.Target) error {
	if t == nil {
		return nil
	}

	if _, err := t.Create(ctx, t.Machine.Ring.State().All()...); err != nil {
		return err
	}
	var hint advice.Hint
	if t.Name == t.Machine.Settings.S3.Target {
		hint = advice.Do("It had the objects. Get them back from the last backup", action.Restore.For("/s3/BUCKET"))
	}
	s.Tell(ask.Warning, fmt.Sprintf("%q was empty and has been set up again.", t.Name), hint)
	return t.BackupKeys().Sync(ctx)
}
