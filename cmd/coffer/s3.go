package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/service"
)

func (a *app) s3Command() *cobra.Command {
	var id, listen string
	var key config.S3Key
	var readOnly, containers, here, yes bool
	on := &cobra.Command{
		Use: "on", Short: "Turn the S3 endpoint on",
		Long: `On lets S3 programs store encrypted objects at a target. It first stores and reads a test object
there, so you can also use it to test the endpoint. Only one machine's endpoint can use a target.
If another machine uses it, "on" asks whether to take over its objects. If the service is not
running, "on" saves the settings, and says how to start it.

With --containers, programs in Docker or Podman on this machine can use the endpoint, too. Other
machines cannot, unless the settings contain tls_cert or allow_plain.`,
		RunE: a.onToWrite(func(ctx context.Context, m *machine.Machine, _ []string) error {
			if containers {
				port := portOf(cmp.Or(listen, m.Settings.S3.Listen, config.DefaultS3Listen))
				listen = net.JoinHostPort("0.0.0.0", port)
			}
			if here {
				if err := forgetMove(ctx, m); err != nil {
					return err
				}
			}
			return a.s3On(ctx, m, listen, yes)
		}),
	}
	on.Flags().BoolVar(&containers, "containers", false, "let containers on this machine use the endpoint")
	on.Flags().BoolVar(&here, "here", false, "use this target as it is, even if objects have moved away or not arrived")
	on.Flags().BoolVar(&yes, "yes", false, "ask nothing, and stop the endpoint of another machine")
	on.Flags().StringVar(&listen, "listen", "", "listen on this `HOST:PORT` (default 127.0.0.1:9421)")

	off := &cobra.Command{
		Use: "off", Short: "Turn the S3 endpoint off, and remove its access keys",
		Long: `Off asks before it deletes the access keys of your programs. The objects stay at their target.
Buckets get no new backups, but their earlier backups stay.`,
		RunE: a.on(func(ctx context.Context, m *machine.Machine, _ []string) error { return a.s3Off(ctx, m, yes) }),
	}
	off.Flags().BoolVar(&yes, "yes", false, "ask nothing")

	env := &cobra.Command{
		Use:   "env",
		Short: "Print what an S3 program needs: endpoint, region and access key",
		Example: "  eval \"$(coffer s3 env)\"\n  aws s3 mb s3://photos\n" +
			"  restic -r s3:$AWS_ENDPOINT_URL/restic init\n" +
			"  rclone copy photos :s3:photos --s3-provider Other --s3-env-auth --s3-endpoint $AWS_ENDPOINT_URL",
		RunE: a.on(func(ctx context.Context, m *machine.Machine, _ []string) error { return a.s3Env(ctx, m, id) }),
	}
	env.Flags().StringVar(&id, "key", "", "print this access `KEY`, not the first one")

	add := &cobra.Command{
		Use:     "add [NAME]",
		Short:   "Create an access key for an S3 program",
		Example: "  coffer s3 key add photos --bucket 'photos*' --read-only",
		Long:    `Add creates an access key. "coffer s3 env" prints it with its secret.`,
		Args:    arguments(0, 1),
		RunE: a.onToWrite(func(ctx context.Context, m *machine.Machine, args []string) error {
			key.AccessKey = firstArg(args)
			if readOnly {
				key.Rights = "read"
			}
			return a.s3KeyAdd(ctx, m, key)
		}),
	}
	add.Flags().StringArrayVar(&key.Buckets, "bucket", nil,
		"the key opens this `BUCKET`; * at the end matches anything; repeat for several (default all)")
	add.Flags().BoolVar(&readOnly, "read-only", false, "the key can only read")

	listKeys := &cobra.Command{
		Use:   "list",
		Short: "List the keys, without their secrets",
		RunE:  a.on(func(_ context.Context, m *machine.Machine, _ []string) error { return a.s3KeyList(m) }),
	}
	remove := &cobra.Command{
		Use:   "remove NAME",
		Short: "Remove an access key",
		Args:  arguments(1, 1),
		RunE: a.on(func(ctx context.Context, m *machine.Machine, args []string) error {
			return a.s3KeyRemove(ctx, m, args[0])
		}),
	}

	keys := group("key", "Manage the access keys of S3 programs", add, listKeys, remove)
	return group("s3", "Use the S3 endpoint", a.s3AddCommand(), on, off, env, a.s3MoveCommand(), keys)
}

// s3TurnedOn is the output of "s3 on" with --json.
type s3TurnedOn struct {
	Endpoint  string `json:"endpoint"`
	Pending   bool   `json:"pending"`              // the endpoint does not answer until the service is started
	AccessKey string `json:"access_key,omitempty"` // only if the command has created the first access key
}

// s3On turns the endpoint on, and creates an access key if there is none.
func (a *app) s3On(ctx context.Context, m *machine.Machine, listen string, yes bool) error {
	if err := a.prepareEndpoint(ctx, m, listen, yes); err != nil {
		return err
	}
	s3 := &m.Settings.S3
	var first config.S3Key
	if len(s3.Keys) == 0 {
		var err error
		if first, err = a.saveAccessKey(m, first, newSecret()); err != nil {
			return err
		}
	}

	err := a.testEndpoint(ctx, m)
	stopped := errors.Is(err, service.ErrNotRunning)
	if err != nil && !stopped {
		return err
	}

	details := describeEndpoint(s3)
	if first.AccessKey != "" {
		details += fmt.Sprintf("\n  Give its new access key to S3 programs: %s", a.evalLine(first.AccessKey))
	}
	if stopped {
		a.printText("○ The S3 endpoint is set up, but the service is not running. %s", startServiceHint())
		a.printText("  Then it answers at %s", details)
	} else {
		a.done("The S3 endpoint is on, at %s", details)
	}
	return a.answer(s3TurnedOn{Endpoint: s3.URL(), Pending: stopped, AccessKey: first.AccessKey})
}

// describeEndpoint returns the address of the endpoint, followed by lines about its target and who can reach it.
func describeEndpoint(s3 *config.S3) string {
	lines := []string{
		s3.URL() + ".",
		fmt.Sprintf("It stores objects only at %q, and needs this target all the time.", s3.Target) +
			" A test object has arrived there.",
	}
	if !s3.Everywhere() {
		return strings.Join(append(lines, "For programs in containers: coffer s3 on --containers"), "\n  ")
	}

	const docker = "Docker needs: --add-host host.docker.internal:host-gateway"
	lines = append(lines, fmt.Sprintf("In containers, it is %s. %s", urlInContainers(s3), docker))
	if s3.TLSCert == "" && !s3.AllowPlain {
		lines = append(lines, "It refuses other machines, because it has no certificate.")
	}
	return strings.Join(lines, "\n  ")
}

// prepareEndpoint writes the address of the endpoint to the settings and to m. listen may be empty. Before that, it
// checks the port, finds the target with the objects, tests this target, and claims it. takeOver allows it to stop the
// endpoint of another machine.
func (a *app) prepareEndpoint(ctx context.Context, m *machine.Machine, listen string, takeOver bool) error {
	s3 := &m.Settings.S3

	// A new address may correct the settings. They are checked again below.
	if err := s3.Check(); err != nil && listen == "" {
		return hint(err, "Correct it: coffer config edit")
	}
	next := *m.Settings
	next.S3.Listen = cmp.Or(listen, s3.Listen, config.DefaultS3Listen)
	if err := checkS3Settings(&next); err != nil {
		return err
	}

	// The service itself may use the old port.
	if portOf(next.S3.Listen) != portOf(s3.Listen) && service.PortIsTaken(ctx, next.S3.Listen) {
		err := usagef("another program uses %s", next.S3.Listen)
		return hint(err, "Choose another port: coffer s3 on --listen 127.0.0.1:PORT")
	}

	if err := a.findObjects(ctx, m); err != nil {
		return err
	}
	if err := a.followMoves(ctx, m); err != nil {
		return err
	}
	t, err := m.EndpointTarget()
	if err != nil {
		return err
	}
	if err := t.ProbeObjects(ctx); err != nil {
		return err
	}
	if err := a.claimEndpoint(ctx, m, takeOver); err != nil {
		return err
	}

	s3.Listen = next.S3.Listen
	return config.SetS3Listen(a.configFile, s3.Listen)
}

// searchTimeout is how long a target may take to say whether it has objects of an S3 endpoint.
const searchTimeout = 30 * time.Second

// findObjects chooses the target of an endpoint that is off, unless the settings name one. If an endpoint has used a
// target before, it saves this target in the settings and in m. Otherwise, the default stays. The search is necessary
// because the settings of a new machine may be from before "s3 on".
func (a *app) findObjects(ctx context.Context, m *machine.Machine) error {
	s3 := &m.Settings.S3
	if s3.Listen != "" || len(m.Targets()) == 1 {
		return nil
	}

	// m.Settings has the first target as a default. Only the file shows whether the user has named one.
	text, err := os.ReadFile(a.configFile)
	if err != nil {
		return err
	}
	written, err := config.ParseUser(string(text))
	if err != nil || written.S3.Target != "" {
		return err
	}

	var silent []string
	for _, t := range m.Targets() {
		soon, cancel := context.WithTimeout(ctx, searchTimeout)
		used, err := t.HadEndpoint(soon)
		cancel()
		if used {
			s3.Target = t.Name
			return m.SetEndpointTarget(t.Name)
		}
		if err != nil && t.Name != s3.Target {
			silent = append(silent, strconv.Quote(t.Name))
		}
	}
	if len(silent) > 0 && ctx.Err() == nil {
		a.note("! coffer cannot look for objects of an earlier S3 endpoint at %s.", human.And(silent))
		a.note("  If there are some, set target below [s3], and type the command again: coffer config edit")
	}
	return ctx.Err()
}

// testEndpoint gives the service the new settings, and lets it test its endpoint.
func (a *app) testEndpoint(ctx context.Context, m *machine.Machine) error {
	if err := a.reloadService(ctx, m.Settings); err != nil {
		return err
	}

	err := service.NewClient(m.Settings.Control).TestEndpoint(ctx)
	if err == nil || errors.Is(err, service.ErrNotRunning) {
		return err
	}
	err = fmt.Errorf("the settings are saved, but the S3 endpoint does not work in the service: %w", err)
	return hint(err, "Remove the cause, and type the command again.")
}

// portOf returns the port of HOST:PORT, or "".
func portOf(address string) string {
	_, port, _ := net.SplitHostPort(address)
	return port
}

// checkS3Settings checks new settings of the S3 endpoint before they are saved.
func checkS3Settings(next *config.User) error {
	complete, err := next.Completed("/")
	if err == nil {
		err = complete.S3.Check()
	}
	return wrongArgument(err)
}

// askOnly makes [machine.Target.UseEndpoint] report the endpoint of another machine, and not stop it.
const askOnly = false

// claimEndpoint makes sure that no other machine's endpoint uses the same target. If one does, it asks the user unless
// takeOver is set. Then it takes the objects over, which stops the other endpoint.
func (a *app) claimEndpoint(ctx context.Context, m *machine.Machine, takeOver bool) error {
	t, err := m.EndpointTarget()
	if err != nil {
		// The settings of the endpoint have a fault, which the next steps report.
		return nil
	}

	soon, cancel := context.WithTimeout(ctx, serviceTimeout)
	defer cancel()
	err = t.UseEndpoint(soon, askOnly)

	// Anyone who can write to the target can make the endpoint choose an older key, so the user must know.
	if t.EndpointHasOldKey() {
		a.note("! The S3 endpoint at %q has an older key, which also opens its new objects.", t.Name)
		a.note("  If it has no bucket, it gets the new key by itself. Otherwise: coffer s3 move")
	}
	if errors.Is(err, machine.ErrUnfinishedCopy) {
		return err
	}
	if !errors.Is(err, machine.ErrOtherEndpoint) {
		// After another error, the service tries again.
		return nil
	}

	if !takeOver && !a.interactive() {
		return hint(err, "To stop it, and continue with its objects here: coffer s3 on --yes")
	}
	if !takeOver {
		a.note("! %v", err)
		if takeOver, err = a.yes(ctx, "Stop it, and continue with its objects here?"); err != nil || !takeOver {
			return cmp.Or(err, errors.New("nothing was changed"))
		}
	}

	if err := a.giveUpMoves(ctx, t); err != nil {
		return err
	}
	a.note("The endpoint waits 20 seconds for the other one to stop.")
	return t.UseEndpoint(ctx, takeOver)
}

// checkObjects lets the service check the objects of the S3 endpoint, because only the service can open their index.
func (a *app) checkObjects(ctx context.Context, m *machine.Machine, f *checkFlags) (service.ObjectDamage, error) {
	q := service.ObjectCheck{Read: !f.quick, GiveUp: f.giveUp}
	damage, err := service.NewClient(m.Settings.Control).CheckObjects(ctx, q)
	switch {
	case errors.Is(err, service.ErrNotRunning):
		err = errors.New("the objects of the S3 endpoint were not checked, because the service is not running")
		return damage, hint(err, startServiceHint())
	case err != nil:
		return damage, fmt.Errorf("checking the objects of the S3 endpoint: %w", err)
	case len(damage.Lost)+len(damage.Foreign) == 0:
		a.done("The objects of the S3 endpoint are sound.")
		return damage, nil
	}

	list(a, damage.Lost, func(name string) { a.note("! %q is lost or damaged", name) })
	list(a, damage.Foreign, func(name string) { a.note("! The file %q is damaged, or not from coffer", name) })
	return damage, hint(errObjectsLost, "Store them again, or get them from a backup of their bucket: "+
		"coffer restore /s3/BUCKET\nTo delete them: coffer check --repair --give-up")
}

// errObjectsLost has the exit status of errDamaged.
var errObjectsLost = errhint.Reword(errDamaged, "objects of the S3 endpoint are lost or damaged")

// s3Off turns the endpoint off, and removes its access keys and buckets from the settings. It deletes the secret files
// that coffer has created. If there are access keys, it asks first, unless yes is set.
func (a *app) s3Off(ctx context.Context, m *machine.Machine, yes bool) error {
	s3 := &m.Settings.S3
	if !yes && len(s3.Keys) > 0 {
		if err := a.confirmS3Off(ctx, s3); err != nil {
			return err
		}
	}

	if err := config.SetS3Listen(a.configFile, ""); err != nil {
		return err
	}
	for _, k := range s3.Keys {
		if err := m.RemoveSecret(k.SecretFile); err != nil {
			return err
		}
	}
	if err := a.reloadService(ctx, m.Settings); err != nil {
		return err
	}

	a.done("The S3 endpoint is off. Its objects stay at %q.", s3.Target)
	for _, f := range m.Settings.Folders {
		if f.Bucket != "" {
			a.printText("  The backups of the bucket %q stay, too. To use it again: coffer s3 add %[1]s", f.Bucket)
		}
	}
	return nil
}

// confirmS3Off returns nil if the user wants to delete all access keys.
func (a *app) confirmS3Off(ctx context.Context, s3 *config.S3) error {
	var names []string
	for _, k := range s3.Keys {
		names = append(names, strconv.Quote(k.AccessKey))
	}
	keys := "the access key " + human.And(names)
	if len(names) > 1 {
		keys = "the access keys " + human.And(names)
	}
	if !a.interactive() {
		return hint(usagef("this would delete %s", keys), "If you want this: coffer s3 off --yes")
	}

	a.note("This deletes %s. To use the endpoint again, your programs will need new secrets.", keys)
	sure, err := a.sure(ctx, "Turn the S3 endpoint off?")
	if err == nil && !sure {
		return errors.New("nothing was changed")
	}
	return err
}

// s3Access is the output of "s3 env" with --json.
type s3Access struct {
	Endpoint  string `json:"endpoint"`
	Region    string `json:"region"`
	AccessKey string `json:"access_key"`
	SecretKey string `json:"secret_key"`
}

// endpoint returns the address of the S3 endpoint. It asks the service. If the service does not run, endpoint uses the
// settings, and serving is false.
func endpoint(ctx context.Context, u *config.User) (url string, serving bool) {
	ctx, cancel := context.WithTimeout(ctx, serviceTimeout)
	defer cancel()
	if st, err := service.NewClient(u.Control).Status(ctx); err == nil && st.Endpoint != "" {
		return st.Endpoint, true
	}
	return u.S3.URL(), false
}

// s3Env prints the shell variables for the access key id, or for the first key if id is empty.
func (a *app) s3Env(ctx context.Context, m *machine.Machine, id string) error {
	s3 := &m.Settings.S3
	if len(s3.Keys) == 0 {
		return hint(errors.New("the S3 endpoint is off"), "coffer s3 on")
	}
	if id == "" {
		id = s3.Keys[0].AccessKey
	}

	e, err := a.accessOf(ctx, m, id)
	if err != nil {
		return err
	}
	a.printText("export AWS_ENDPOINT_URL=%s\nexport AWS_REGION=%s\nexport AWS_DEFAULT_REGION=%[2]s\n"+
		"export AWS_ACCESS_KEY_ID=%s\nexport AWS_SECRET_ACCESS_KEY=%s",
		human.ShellWord(e.Endpoint), human.ShellWord(e.Region), e.AccessKey, human.ShellWord(e.SecretKey))
	return a.answer(e)
}

// accessOf returns what a program needs to use the access key id. It warns if the service does not run.
func (a *app) accessOf(ctx context.Context, m *machine.Machine, id string) (s3Access, error) {
	s3 := &m.Settings.S3
	k, err := findKey(s3, id)
	if err != nil {
		return s3Access{}, err
	}
	secret, err := a.readSecret(k.SecretFile)
	if err != nil {
		return s3Access{}, fmt.Errorf("reading the secret key of the S3 endpoint: %w", err)
	}

	url, serving := endpoint(ctx, m.Settings)
	if !serving {
		a.note("! Nothing answers at %s yet. %s", url, startServiceHint())
	}
	return s3Access{Endpoint: url, Region: s3.Region, AccessKey: k.AccessKey, SecretKey: secret}, nil
}

func findKey(s3 *config.S3, id string) (config.S3Key, error) {
	i := slices.IndexFunc(s3.Keys, func(k config.S3Key) bool { return k.AccessKey == id })
	if i < 0 {
		return config.S3Key{}, hint(usagef("there is no access key %q", id), "coffer s3 key list")
	}
	return s3.Keys[i], nil
}

// s3KeyAdded is the output of "s3 key add" with --json.
type s3KeyAdded struct {
	AccessKey  string `json:"access_key"`
	SecretFile string `json:"secret_file"` // the file that contains the secret key
}

// s3KeyAdd creates the access key k with a new secret, and prints its name. It turns the endpoint on if it is off.
func (a *app) s3KeyAdd(ctx context.Context, m *machine.Machine, k config.S3Key) error {
	if err := m.Settings.S3.Check(); err != nil {
		return hint(err, "Correct it: coffer config edit")
	}
	if err := a.findObjects(ctx, m); err != nil {
		return err
	}

	k, err := a.saveAccessKey(m, k, newSecret())
	if err != nil {
		return err
	}
	if m.Settings.S3.Listen == "" {
		// The first key turns the endpoint on.
		if err := config.SetS3Listen(a.configFile, config.DefaultS3Listen); err != nil {
			return err
		}
	}
	return errors.Join(a.printAccessKey(k), a.reloadService(ctx, m.Settings))
}

// newSecret returns a secret for an access key.
func newSecret() string { return rand.Text() + rand.Text() }

// secretFileOf returns the file for the secret of an access key, relative to the folder of the settings.
func secretFileOf(accessKey string) string {
	return filepath.Join(machine.SecretsFolder, "s3-key-"+accessKey)
}

// saveAccessKey writes secret to a file, adds the access key k to the settings file, and returns the key. A key without
// a name gets a random one. m.Settings does not change.
func (a *app) saveAccessKey(m *machine.Machine, k config.S3Key, secret string) (config.S3Key, error) {
	if k.AccessKey == "" {
		k.AccessKey = "COFFER" + rand.Text()[:14]
	}
	k.SecretFile = secretFileOf(k.AccessKey)
	if _, err := findKey(&m.Settings.S3, k.AccessKey); err == nil {
		return k, hint(usagef("there is an access key %q already", k.AccessKey), "coffer s3 key list")
	}

	// Check the name before it becomes part of a file name.
	next := *m.Settings
	next.S3.Keys = append(slices.Clone(next.S3.Keys), k)
	if err := checkS3Settings(&next); err != nil {
		return k, err
	}

	if err := machine.SaveSecret(a.configFile, k.SecretFile, secret); err != nil {
		return k, err
	}
	if err := config.Add(a.configFile, &config.User{S3: config.S3{Keys: []config.S3Key{k}}}); err != nil {
		return k, errors.Join(err, os.Remove(filepath.Join(filepath.Dir(a.configFile), k.SecretFile)))
	}
	return k, nil
}

// printAccessKey prints the name of a new access key, and how to use it.
func (a *app) printAccessKey(k config.S3Key) error {
	label := ""
	// A script reads only the key.
	if isTerminal(a.out) {
		label = tick + " New access key: "
	}
	a.printText("%s%s", label, k.AccessKey)
	a.note("  Give it to S3 programs: %s", a.evalLine(k.AccessKey))
	return a.answer(s3KeyAdded{AccessKey: k.AccessKey, SecretFile: k.SecretFile})
}

// evalLine returns the command that gives a shell an access key.
func (a *app) evalLine(accessKey string) string {
	sudo := ""
	if os.Getenv("SUDO_USER") != "" && a.configFile == config.SystemFile {
		sudo = "sudo "
	}
	return fmt.Sprintf(`eval "$(%scoffer s3 env --key %s)"`, sudo, accessKey)
}

func (a *app) s3KeyList(m *machine.Machine) error {
	t := a.table()
	for _, k := range m.Settings.S3.Keys {
		buckets := strings.Join(k.Buckets, " ")
		if buckets == "" {
			buckets = "all buckets"
		}
		fmt.Fprintf(t, "%s\t%s\t%s\n", k.AccessKey, k.Rights, buckets)
	}
	return errors.Join(a.answer(m.Settings.S3.Keys), t.Flush())
}

func (a *app) s3KeyRemove(ctx context.Context, m *machine.Machine, id string) error {
	k, err := findKey(&m.Settings.S3, id)
	if err != nil {
		return err
	}
	if err := config.Remove(a.configFile, "s3.key", id); err != nil {
		return err
	}
	if err := m.RemoveSecret(k.SecretFile); err != nil {
		return err
	}
	a.note("%s is removed.", id)
	return a.reloadService(ctx, m.Settings)
}
