package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"

	"coffer/app/op"
	"coffer/daemon"
	"coffer/daemon/service"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/machine"
)

// Offers returns the flows for the S3 gateway, which the web UI offers as buttons.
func Offers(configFile string) []ask.Offer {
	const secret = "The secret of an access key"
	revoke := advice.Do("If that was not you, revoke it", action.ListAccessKeys)

	withArg := func(do func(context.Context, *op.Session, *machine.Machine, string) error) func(string) ask.Flow {
		return func(arg string) ask.Flow {
			return op.MachineFlow(configFile, func(ctx context.Context, s *op.Session, m *machine.Machine) error {
				return do(ctx, s, m, arg)
			})
		}
	}

	return []ask.Offer{
		{
			Actions: []action.Action{action.EnableEndpoint},
			Button:  "Turn on and test",
			Flow:    op.MachineFlow(configFile, enableFlow),
		},
		{
			Actions: []action.Action{action.DisableEndpoint},
			Button:  "Turn off…",
			Flow:    op.MachineFlow(configFile, disableFlow),
		},
		{
			Actions: []action.Action{action.ReencryptObjects},
			Button:  "Encrypt the objects…",
			Flow:    op.MachineFlow(configFile, reencryptFlow),
		},
		{
			Actions: []action.Action{action.AddBucket},
			Button:  "Add a bucket",
			Flow:    op.MachineFlow(configFile, addBucketFlow),
			Secret:  secret,
			Remedy:  revoke,
		},
		{
			Actions: []action.Action{action.AddBucketKey},
			Button:  "Add an access key",
			ForArg:  withArg(addKeyFlow),
			Secret:  secret,
			Remedy:  revoke,
		},
		{
			Actions: []action.Action{action.ShowAccessKey},
			Button:  "Show the secret key",
			ForArg:  withArg(showKeyFlow),
			Secret:  secret,
			Remedy:  revoke,
		},
	}
}

// enableFlow turns the gateway on, or tests it if it is on. Unlike "coffer s3 on", it creates no access key, because each
// bucket that the web UI adds gets its own.
func enableFlow(ctx context.Context, s *op.Session, m *machine.Machine) error {
	var listen string
	if m.Settings.S3.Listen == "" {
		var err error
		if listen, err = askAddress(ctx, s); err != nil {
			return err
		}
	}

	s.ShowStatus("Testing the S3 gateway")
	const takeOver = false
	if err := Prepare(ctx, s, m, listen, takeOver); err != nil {
		return err
	}
	if err := Verify(ctx, s, m); err != nil {
		return err
	}
	s.Done("The S3 gateway is on.")
	s.Say("It stores objects only at %q, which must always be available.", m.Settings.S3.Target)
	return nil
}

// askAddress asks for a free port, and returns its address on loopback.
func askAddress(ctx context.Context, s *op.Session) (string, error) {
	usual := portOf(config.DefaultS3Listen)
	address := func(port string) string { return net.JoinHostPort("127.0.0.1", cmp.Or(port, usual)) }
	check := func(port string) error {
		if n, err := strconv.ParseUint(cmp.Or(port, usual), 10, 16); err != nil || n < 1024 {
			return errors.New("enter a number from 1024 to 65535")
		}
		if service.PortIsTaken(ctx, address(port)) {
			return fmt.Errorf("another program is using port %s, so choose a different one", cmp.Or(port, usual))
		}
		return nil
	}

	answer, err := s.Ask(ctx, ask.Question{
		Title:  "Turn on the S3 gateway",
		Text:   "Apps on this computer can then store their data through coffer, which encrypts it.",
		Fields: []ask.Field{{Label: "Port, or blank for " + usual, Example: usual, Check: check}},
		Button: "Turn it on",
	})
	return address(answer.First()), err
}

func disableFlow(ctx context.Context, s *op.Session, m *machine.Machine) error {
	const confirmed = false
	return Disable(ctx, s, m, confirmed)
}

func reencryptFlow(ctx context.Context, s *op.Session, m *machine.Machine) error {
	if !usesOldKey(m) {
		s.Say("The S3 gateway does not use an old key.")
		return nil
	}
	const mayPrompt = true
	return Reencrypt(ctx, s, m, mayPrompt)
}

// addBucketFlow creates a bucket, and shows its connection settings.
func addBucketFlow(ctx context.Context, s *op.Session, m *machine.Machine) error {
	var name, backup string
	err := ask.Steps(ctx,
		ask.Step{Run: func(ctx context.Context) error {
			answer, err := s.Ask(ctx, ask.Question{
				Title:  "Name the bucket",
				Text:   "Use 3 to 63 lower-case letters, digits, dots and hyphens. The name of the app is a good choice.",
				Fields: []ask.Field{{Label: "Name", Check: func(name string) error { return checkNewBucket(ctx, m, name) }}},
			})
			name = answer.First()
			return err
		}},
		ask.Step{Run: func(ctx context.Context) (err error) {
			if m, err = awaitBuckets(ctx, s, m); err != nil {
				return err
			}
			if err := checkNewBucket(ctx, m, name); err != nil {
				return err
			}
			backup, err = askBackup(ctx, s, m, name)
			return err
		}},
	)
	if err != nil {
		return err
	}

	s.ShowStatus("Creating the bucket")
	choice := BackupOn
	if backup == "no" {
		choice = BackupOff
	}
	if m, err = AddBucket(ctx, s, m, name, choice); err != nil {
		return err
	}
	return showAccess(ctx, s, m, name+" is ready", name, name)
}

// checkNewBucket returns an error if name is invalid or in use. A bucket whose creation was interrupted may be added again.
func checkNewBucket(ctx context.Context, m *machine.Machine, name string) error {
	exists, err := bucketExists(ctx, m, name)
	if err != nil {
		return err
	}
	if exists {
		return errhint.With(fmt.Errorf("the bucket %q already exists", name),
			"Choose another name. To give an app access to this bucket, open it under Buckets and add an access key.")
	}
	_, err = hasBucketKey(&m.Settings.S3, name)
	return err
}

// awaitBuckets makes sure that the gateway is on and working, because it does not know its buckets before. It returns the
// machine with the new configuration.
func awaitBuckets(ctx context.Context, s *op.Session, m *machine.Machine) (*machine.Machine, error) {
	status, err := service.NewClient(m.Settings.Control).Status(ctx)
	if err != nil {
		return nil, err
	}
	if health := status.EndpointHealth; health != nil && health.State == daemon.EndpointWorking {
		return m, nil
	}

	s.ShowStatus("Testing the S3 gateway")
	const listen, takeOver = "", false
	if err := Prepare(ctx, s, m, listen, takeOver); err != nil {
		return nil, err
	}
	if m, err = s.OpenToWrite(); err != nil {
		return nil, err
	}
	return m, Verify(ctx, s, m)
}

// askBackup asks whether to back up a new bucket, and returns "yes" or "no".
func askBackup(ctx context.Context, s *op.Session, m *machine.Machine, name string) (string, error) {
	home := m.Settings.S3.Target
	var others []string
	for _, t := range m.Targets() {
		if t.Name != home {
			others = append(others, strconv.Quote(t.Name))
		}
	}
	cost := "The bucket takes twice the space on " + strconv.Quote(home) + ", plus the deleted objects that backups keep"
	if len(others) > 0 {
		cost += ". It is copied to " + human.And(others) + " too"
	}

	return s.Pick(ctx, fmt.Sprintf("Back up %s as well?", name),
		fmt.Sprintf("Its objects will be stored on %q. A backup is a second copy of them.", home),
		ask.Choice{Value: "yes", Name: "Yes, back it up", Detail: "You can get deleted objects back. " + cost + ".", Icon: "copies", Suggested: true},
		ask.Choice{Value: "no", Name: "No, keep one copy", Detail: "Right for a cache, or for another program’s backups.", Icon: "bucket"})
}

// addKeyFlow creates an access key for one bucket, and shows it.
func addKeyFlow(ctx context.Context, s *op.Session, m *machine.Machine, bucket string) error {
	// A pattern such as "*" would grant more than the questions say.
	if err := machine.CheckBucketName(bucket); err != nil {
		return err
	}

	key := config.S3Key{Buckets: []string{bucket}}
	check := func(name string) error {
		return cmp.Or(op.Required(name), checkNewKey(m.Settings, config.S3Key{AccessKey: name}))
	}
	err := ask.Steps(ctx,
		ask.Step{Run: func(ctx context.Context) error {
			answer, err := s.Ask(ctx, ask.Question{
				Title:  "Name the access key",
				Text:   "Use at least 3 letters, digits, dots and hyphens. The name of the app is a good choice.",
				Fields: []ask.Field{{Label: "Name", Check: check}},
			})
			key.AccessKey = answer.First()
			return err
		}},
		ask.Step{Run: func(ctx context.Context) (err error) {
			key.Rights, err = s.Pick(ctx, fmt.Sprintf("What may %s do?", key.AccessKey), "It works only for the bucket "+bucket+".",
				ask.Choice{Value: "write", Name: "Read and write", Detail: "It can also overwrite and delete objects.", Icon: "pen"},
				ask.Choice{Value: "read", Name: "Only read", Detail: "It can list and download objects.", Icon: "download"})
			return err
		}},
	)
	if err != nil {
		return err
	}

	if _, err := AddAccessKey(ctx, s, m, key); err != nil {
		return err
	}
	if m, err = s.OpenToWrite(); err != nil {
		return err
	}
	if err := Verify(ctx, s, m); err != nil {
		return err
	}
	return showAccess(ctx, s, m, "The access key is ready", key.AccessKey, bucket)
}

// showKeyFlow is the web UI's equivalent of "coffer s3 env".
func showKeyFlow(ctx context.Context, s *op.Session, m *machine.Machine, id string) error {
	const bucket = ""
	return showAccess(ctx, s, m, "The access key "+id, id, bucket)
}

// showAccess ends a flow by showing the connection settings for the access key id. bucket may be empty.
func showAccess(ctx context.Context, s *op.Session, m *machine.Machine, title, id, bucket string) error {
	access, err := AccessOf(ctx, s, m, id)
	if err != nil {
		return err
	}

	lines := []ask.Line{
		{Label: "Endpoint", Text: access.Endpoint},
		{Label: "Region", Text: access.Region},
		{Label: "Bucket", Text: bucket},
		{Label: "Access key", Text: access.AccessKey},
		{Label: "Secret key", Text: access.SecretKey},
	}
	_, err = s.Ask(ctx, ask.Question{
		Title:      title,
		Text:       "Enter these settings in your app. If it asks, turn on path-style addressing.",
		Secret:     slices.DeleteFunc(lines, func(l ask.Line) bool { return l.Text == "" }),
		ForPasting: true,
		Button:     "Done",
	})
	return cmp.Or(err, ask.ErrRedirect)
}
