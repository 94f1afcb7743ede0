package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"time"

	"coffer/app/op"
	"coffer/daemon"
	"coffer/daemon/service"
	"coffer/daemon/service/endpoint"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/internal/sleep"
	"coffer/internal/textfile"
	"coffer/machine"
	"coffer/machine/s3keys"
)

// Prepare configures this machine to serve the S3 gateway. It checks that the port is free, finds and tests
// the target that stores the gateway's objects, and makes sure that no other machine serves them. If takeOver is
// set, another machine's gateway is stopped without asking.
//
// The listen address is then saved in the configuration file and in m, along with the target's access keys. An empty address
// selects the current one, or else the default.
func Prepare(ctx context.Context, s *op.Session, m *machine.Machine, listen string, takeOver bool) error {
	s3 := &m.Settings.S3

	// A new address may fix an invalid configuration, which is checked again below.
	if err := s3.Check(); err != nil && listen == "" {
		return errhint.Do(err, "Correct it", action.EditSettings)
	}
	next := *m.Settings
	next.S3.Listen = cmp.Or(listen, s3.Listen, config.DefaultS3Listen)
	if err := checkS3Settings(&next); err != nil {
		return err
	}

	// The service itself may use the old port.
	if portOf(next.S3.Listen) != portOf(s3.Listen) && service.PortIsTaken(ctx, next.S3.Listen) {
		err := op.Usagef("another program is using %s", next.S3.Listen)
		return errhint.Do(err, "Choose another port", action.EnableEndpointAt.For("127.0.0.1:PORT"))
	}

	if err := findEndpointTarget(ctx, s, m); err != nil {
		return err
	}
	if err := endpoint.FollowMoves(ctx, m); err != nil {
		return err
	}
	t, err := m.EndpointTarget()
	if err != nil {
		return err
	}
	if err := machine.ProbeObjects(ctx, t); err != nil {
		return err
	}
	if err := Claim(ctx, s, m, takeOver); err != nil {
		return err
	}

	s3.Listen = next.S3.Listen
	if err := config.SetS3Listen(s.ConfigFile, s3.Listen); err != nil {
		return err
	}
	return fetchKeys(ctx, m)
}

// fetchKeys updates the access keys in the settings file and in m from the target.
func fetchKeys(ctx context.Context, m *machine.Machine) error {
	if _, err := endpoint.SyncKeys(ctx, m); err != nil {
		return err
	}
	saved, err := config.Load(m.File)
	if err != nil {
		return err
	}
	m.Settings.S3.Keys = saved.S3.Keys
	return nil
}

// searchTimeout is how long a target may take to say whether it has objects of an S3 gateway.
const searchTimeout = 30 * time.Second

// findEndpointTarget looks for the target where the gateway used to store its data. A configuration restored from an
// old backup may lack this setting. The first match is saved in the configuration file and in m. It does nothing if the
// gateway is enabled or its target is set explicitly.
func findEndpointTarget(ctx context.Context, s *op.Session, m *machine.Machine) error {
	s3 := &m.Settings.S3
	if s3.Listen != "" || len(m.Targets()) == 1 {
		return nil
	}

	// m.Settings has the first target as a default. Only the file shows whether the user has named one.
	text, err := textfile.Read(s.ConfigFile)
	if err != nil {
		return err
	}
	written, err := config.Parse(string(text))
	if err != nil || written.S3.Target != "" {
		return err
	}

	var offline []string
	for _, t := range m.Targets() {
		limited, cancel := context.WithTimeout(ctx, searchTimeout)
		used, err := endpoint.WasUsed(limited, t)
		cancel()
		if used {
			s3.Target = t.Name
			return m.SetEndpointTarget(t.Name)
		}
		if err != nil && t.Name != s3.Target {
			offline = append(offline, strconv.Quote(t.Name))
		}
	}
	if len(offline) > 0 && ctx.Err() == nil {
		s.Tell(ask.Warning,
			fmt.Sprintf("coffer cannot look for objects of an earlier S3 gateway at %s.", human.And(offline)),
			advice.Do("If there are any, set target under [s3] and run the command again", action.EditSettings))
	}
	return ctx.Err()
}

// Verify makes the service reload its configuration and test its S3 gateway. If the gateway has to rebuild its
// index, Verify waits for that and shows the progress.
func Verify(ctx context.Context, s *op.Session, m *machine.Machine) error {
	if err := s.ReloadService(ctx, m.Settings); err != nil {
		return err
	}

	err := testWhenRebuilt(ctx, s, service.NewClient(m.Settings.Control))
	if err == nil || errors.Is(err, service.ErrNotRunning) || ctx.Err() != nil {
		return err
	}
	err = fmt.Errorf("the settings are saved, but the S3 gateway is not working in the service: %w", err)
	return errhint.With(err, "Fix the problem and run the command again.")
}

// testWhenRebuilt tests the S3 gateway. If that starts a rebuild of its index, it repeats the test afterwards.
func testWhenRebuilt(ctx context.Context, s *op.Session, client *service.Client) error {
	if err := client.TestEndpoint(ctx); err != nil {
		return err
	}
	rebuild, err := rebuildOf(ctx, client)
	if rebuild == nil {
		return err
	}

	s.Note("The S3 gateway is rebuilding its index, and continues even if you stop this command.")
	defer s.Frontend.Progress(ask.Work{})
	for rebuild != nil {
		s.Frontend.Progress(ask.Work{What: "Rebuilding the index", Detail: rebuild.String(), Done: rebuild.Done, All: rebuild.Total})
		if !sleep.For(ctx, time.Second) {
			return ctx.Err()
		}
		if rebuild, err = rebuildOf(ctx, client); err != nil {
			return err
		}
	}
	return client.TestEndpoint(ctx)
}

// rebuildOf returns the progress of rebuilding the gateway's index, or nil if the service is not doing that.
func rebuildOf(ctx context.Context, client *service.Client) (*daemon.EndpointRebuild, error) {
	status, err := client.Status(ctx)
	if err != nil || status.EndpointHealth == nil {
		return nil, err
	}
	return status.EndpointHealth.Rebuild, nil
}

// checkS3Settings checks new settings of the S3 gateway before they are saved.
func checkS3Settings(next *config.Settings) error {
	complete, err := next.Completed("/")
	if err == nil {
		err = complete.S3.Check()
	}
	return op.AsUsageError(err)
}

// Claim ensures that this machine is the only one serving the stored S3 objects. If another machine serves
// them, it takes over, which stops that machine's gateway. It asks the user first unless takeOver is set.
func Claim(ctx context.Context, s *op.Session, m *machine.Machine, takeOver bool) error {
	t, err := m.EndpointTarget()
	if err != nil {
		// The gateway's configuration is invalid, which later steps report.
		return nil
	}

	limited, cancel := context.WithTimeout(ctx, op.ServiceTimeout)
	defer cancel()
	err = endpoint.CheckOwner(limited, t)

	// Anyone who can write to the target can make the gateway choose an older key, so the user must know.
	if t.BackupKeys().EndpointUsesOld() {
		s.Tell(ask.Warning,
			fmt.Sprintf("The S3 gateway at %q has an older key, which also opens its new objects.", t.Name),
			advice.Do("If it has no bucket, it gets the new key automatically. Otherwise", action.MoveObjects))
	}
	if errors.Is(err, endpoint.ErrUnfinishedCopy) {
		return err
	}
	if !errors.Is(err, endpoint.ErrOtherEndpoint) {
		// The service retries after any other error.
		return nil
	}

	if !takeOver && !s.Interactive {
		return errhint.With(err, "To stop it and continue with its objects here, run the command in a terminal. "+op.YesFlagHint)
	}
	if !takeOver {
		s.Warn("%v", err)
		takeOver, err = s.ConfirmRisky(ctx, "Continue here", "Leave it running", "Stop it and continue with its objects here?")
		if err != nil || !takeOver {
			return cmp.Or(err, errors.New("nothing was changed"))
		}
	}

	if err := abandonMoves(ctx, s, t); err != nil {
		return err
	}
	s.Note("Once it starts, the gateway waits 20 seconds for the other one to stop.")
	if err := endpoint.TakeOver(ctx, t); err != nil {
		return err
	}

	// The gateway does this too before it serves anything, but would meanwhile tell clients that their newer keys do not exist.
	if err := fetchKeys(ctx, m); err != nil {
		s.Warn("The access keys may be out of date until the gateway has started: %v", err)
	}
	return nil
}

// Disable turns the gateway off, and removes its access keys and buckets from the settings. It deletes the secret files
// that coffer has created. If there are access keys, it asks first, unless yes is set.
func Disable(ctx context.Context, s *op.Session, m *machine.Machine, yes bool) error {
	s3 := &m.Settings.S3
	if !yes && len(s3.Keys) > 0 {
		if err := confirmS3Off(ctx, s, m.Settings); err != nil {
			return err
		}
	}

	// Only a key that has been recorded can be revoked.
	if _, err := s3keys.Observe(m); err != nil {
		return err
	}
	if err := config.SetS3Listen(s.ConfigFile, ""); err != nil {
		return err
	}
	for _, k := range s3.Keys {
		if err := m.RemoveSecret(k.SecretFile); err != nil {
			return err
		}
	}
	if err := s.ReloadService(ctx, m.Settings); err != nil {
		return err
	}

	s.Done("The S3 gateway is off. Its objects stay at %q.", s3.Target)
	for _, f := range m.Settings.Folders {
		if f.Bucket != "" {
			s.Suggest(advice.Do(fmt.Sprintf("The backups of the bucket %q are also kept. To use it again", f.Bucket),
				action.AddBucket.For(f.Bucket)))
		}
	}
	if len(s3.Keys) == 0 {
		return nil
	}

	// Turning the gateway off is also the way out if its target is lost, so this must not fail.
	if _, err := storeKeys(ctx, s, m); err != nil {
		s.Warn("The target does not know yet that the access keys are revoked: %v", err)
	}
	return nil
}

// confirmS3Off returns nil if the user wants to delete all access keys.
func confirmS3Off(ctx context.Context, s *op.Session, settings *config.Settings) error {
	var names []string
	for _, k := range settings.S3.Keys {
		names = append(names, k.AccessKey)
	}
	keys := describeKeys(names)
	if !s.Interactive {
		return errhint.With(op.Usagef("this would delete %s", keys), "Run the command in a terminal. "+op.YesFlagHint)
	}

	s.Note("This deletes %s. To use the gateway again, your S3 clients will need new secrets.", keys)
	for _, f := range settings.Folders {
		if f.Bucket != "" {
			s.Note("The backups of the bucket %q stop too. Those that you have are kept.", f.Bucket)
		}
	}
	sure, err := s.ConfirmRisky(ctx, "Turn it off", "Keep it on", "Turn the S3 gateway off?")
	if err == nil && !sure {
		return errors.New("nothing was changed")
	}
	return err
}

// EndpointAccess is the output of "s3 env" with --json.
type EndpointAccess struct {
	Endpoint  string `json:"endpoint"`
	Region    string `json:"region"`
	AccessKey string `json:"access_key"`
	SecretKey string `json:"secret_key"`
}

// endpointURL returns the URL of the S3 gateway and whether the service is serving it. The URL comes from the
// service if possible, and otherwise from the configuration.
func endpointURL(ctx context.Context, cfg *config.Settings) (url string, serving bool) {
	ctx, cancel := context.WithTimeout(ctx, op.ServiceTimeout)
	defer cancel()
	if st, err := service.NewClient(cfg.Control).Status(ctx); err == nil && st.Endpoint != "" {
		return st.Endpoint, true
	}
	return endpoint.ClientURL(cfg.S3), false
}

// AccessOf returns the settings that an S3 client needs to use the access key id. It warns if the service is not
// running.
func AccessOf(ctx context.Context, s *op.Session, m *machine.Machine, id string) (EndpointAccess, error) {
	s3 := &m.Settings.S3
	k, err := findKey(s3, id)
	if err != nil {
		return EndpointAccess{}, err
	}
	secret, err := s.ReadSecret(k.SecretFile)
	if err != nil {
		return EndpointAccess{}, fmt.Errorf("reading the secret key of the S3 gateway: %w", err)
	}

	url, serving := endpointURL(ctx, m.Settings)
	if !serving {
		s.Warn("Nothing is listening at %s yet. %s", url, op.StartServiceHint())
	}
	return EndpointAccess{Endpoint: url, Region: s3.Region, AccessKey: k.AccessKey, SecretKey: secret}, nil
}

// portOf returns the port of HOST:PORT, or "".
func portOf(address string) string {
	_, port, _ := net.SplitHostPort(address)
	return port
}
