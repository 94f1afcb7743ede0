package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"coffer/internal/config"
	"coffer/machine"
	"coffer/service"
	"coffer/upstream"
)

func (a *app) s3Command() *cobra.Command {
	var id, listen string
	var key config.GatewayKey
	var readOnly, containers, yes bool
	on := &cobra.Command{
		Use: "on", Short: "Turn the S3 endpoint on",
		Long: `On lets S3 programs store encrypted objects at a target. Only one machine's endpoint can use a
target. If another machine uses it, "on" asks whether to take over its objects.

With --containers, programs in Docker or Podman on this machine can use the endpoint, too. Other
machines cannot, unless the settings contain tls_cert or allow_plain.`,
		RunE: a.onToWrite(func(ctx context.Context, m *machine.Machine, _ []string) error {
			if containers {
				listen = net.JoinHostPort("0.0.0.0", portOf(cmp.Or(listen, m.Settings.Gateway.Listen, config.DefaultGateway)))
			}
			return a.s3On(ctx, m, listen, yes)
		}),
	}
	on.Flags().BoolVar(&containers, "containers", false, "let containers on this machine use the endpoint")
	on.Flags().BoolVar(&yes, "yes", false, "ask nothing, and stop the endpoint of another machine")
	on.Flags().StringVar(&listen, "listen", "", "listen on this `HOST:PORT` (default 127.0.0.1:9421)")
	off := &cobra.Command{
		Use: "off", Short: "Turn the S3 endpoint off, and remove its access keys",
		RunE: a.on(func(ctx context.Context, m *machine.Machine, _ []string) error { return a.s3Off(ctx, m) }),
	}
	env := &cobra.Command{
		Use:   "env",
		Short: "Print what an S3 program needs: endpoint, region and access key",
		Example: "  eval \"$(coffer s3 env)\"\n  aws s3 mb s3://photos\n  restic -r s3:$AWS_ENDPOINT_URL/restic init\n" +
			"  rclone copy photos :s3:photos --s3-provider Other --s3-env-auth --s3-endpoint $AWS_ENDPOINT_URL",
		RunE: a.on(func(ctx context.Context, m *machine.Machine, _ []string) error { return a.s3Env(ctx, m, id) }),
	}
	env.Flags().StringVar(&id, "key", "", "print this access `KEY`, not the first one")
	add := &cobra.Command{
		Use: "add [NAME]", Short: "Create an access key for an S3 program", Example: "  coffer s3 key add photos --bucket 'photos*' --read-only",
		Long: `Add creates an access key. "coffer s3 env" prints it with its secret.`,
		Args: arguments(0, 1),
		RunE: a.onToWrite(func(ctx context.Context, m *machine.Machine, args []string) error {
			if key.AccessKey = firstArg(args); readOnly {
				key.Rights = "read"
			}
			return a.s3KeyAdd(ctx, m, key)
		}),
	}
	add.Flags().StringArrayVar(&key.Buckets, "bucket", nil, "the key opens this `BUCKET`; * at the end matches anything; repeat for several (default all)")
	add.Flags().BoolVar(&readOnly, "read-only", false, "the key can only read")
	return group("s3", "Use the S3 endpoint", on, off, env, group("key", "Manage the access keys of S3 programs", add,
		&cobra.Command{
			Use: "list", Short: "List the keys, without their secrets",
			RunE: a.on(func(_ context.Context, m *machine.Machine, _ []string) error { return a.s3KeyList(m) }),
		},
		&cobra.Command{
			Use: "remove NAME", Short: "Remove an access key", Args: arguments(1, 1),
			RunE: a.on(func(ctx context.Context, m *machine.Machine, args []string) error {
				return a.s3KeyRemove(ctx, m, args[0])
			}),
		}))
}

// s3On sets the address, and creates an access key if there is none.
func (a *app) s3On(ctx context.Context, m *machine.Machine, listen string, yes bool) error {
	next := *m.Settings
	next.Gateway.Listen = cmp.Or(listen, m.Settings.Gateway.Listen, config.DefaultGateway)
	if listen != "" {
		if err := checkGateway(&next); err != nil {
			return err
		}
	}
	if portOf(next.Gateway.Listen) != portOf(m.Settings.Gateway.Listen) { // otherwise, the service may use the port already
		l, err := net.Listen("tcp", next.Gateway.Listen)
		if errors.Is(err, syscall.EADDRINUSE) {
			return hint(usagef("another program uses %s", next.Gateway.Listen), "Choose another port: coffer s3 on --listen 127.0.0.1:PORT")
		}
		if err == nil {
			l.Close()
		}
	}
	if err := a.useEndpoint(ctx, m, yes); err != nil {
		return err
	}
	if err := config.SetGateway(a.configFile, next.Gateway.Listen); err != nil {
		return err
	}
	g := &m.Settings.Gateway
	g.Listen = next.Gateway.Listen
	a.note("%s The S3 endpoint is on, at %s.", tick, g.URL())
	if t, err := m.Gateway(); err == nil {
		a.note("  It stores objects only at %q, and needs this target all the time.", t.Name)
	}
	if g.Everywhere() {
		a.note("  In containers, it is %s. Docker needs: --add-host host.docker.internal:host-gateway",
			strings.Replace(g.URL(), "127.0.0.1", "host.docker.internal", 1))
	} else {
		a.note("  For programs in containers: coffer s3 on --containers")
	}
	if g.Everywhere() && g.TLSCert == "" && !g.AllowPlain {
		a.note("  It refuses other machines, because it has no certificate.")
	}
	if len(g.Keys) == 0 {
		return a.s3KeyAdd(ctx, m, config.GatewayKey{})
	}
	return a.applied(ctx, m.Settings)
}

// portOf returns the port of HOST:PORT, or "".
func portOf(address string) string {
	_, port, _ := net.SplitHostPort(address)
	return port
}

// checkGateway checks new settings of the S3 endpoint before they are saved.
func checkGateway(next *config.User) error {
	complete, err := next.Completed("/")
	if err == nil {
		err = complete.Gateway.Check()
	}
	return wrongArgument(err)
}

// useEndpoint makes sure that no other machine's endpoint uses the same target.
func (a *app) useEndpoint(ctx context.Context, m *machine.Machine, yes bool) error {
	t, err := m.Gateway()
	if err != nil {
		return nil // the settings of the endpoint have a fault, which the next steps report
	}
	soon, cancel := context.WithTimeout(ctx, serviceTimeout)
	defer cancel()
	err = t.UseEndpoint(soon, false)
	if t.EndpointHasOldKey() { // anyone who can write to the target can cause this
		a.note("! The S3 endpoint at %q has an older key, which also opens its new objects.", t.Name)
	}
	if !errors.Is(err, machine.ErrOtherEndpoint) {
		return nil // after another error, the service tries again
	}
	if !yes && !a.interactive() {
		return hint(err, "To stop it, and continue with its objects here: coffer s3 on --yes")
	}
	if !yes {
		a.note("! %v", err)
		if yes, err = a.yes(ctx, "Stop it, and continue with its objects here?"); err != nil || !yes {
			return cmp.Or(err, errors.New("nothing was changed"))
		}
	}
	return t.UseEndpoint(ctx, true)
}

// checkObjects lets the service check the objects of the S3 endpoint, because only the service can open their index.
func (a *app) checkObjects(ctx context.Context, m *machine.Machine, f *checkFlags) (lost []string, err error) {
	lost, err = service.NewClient(m.Settings.Control).CheckObjects(ctx, service.ObjectCheck{Read: !f.quick, GiveUp: f.giveUp})
	switch {
	case errors.Is(err, service.ErrNotRunning):
		return nil, hint(errors.New("the objects of the S3 endpoint were not checked, because the service is not running"), startService())
	case err != nil:
		return nil, fmt.Errorf("checking the objects of the S3 endpoint: %w", err)
	case len(lost) == 0:
		a.done("The objects of the S3 endpoint are sound.")
		return nil, nil
	}
	list(a, lost, func(name string) { a.note("! %q is lost or damaged", name) })
	return lost, hint(errObjectsLost, "Store them again, or get them from a backup of their bucket: coffer restore /s3/BUCKET\nTo delete them: coffer check --repair --give-up")
}

// errObjectsLost has the exit status of errDamaged.
var errObjectsLost = upstream.Reword(errDamaged, "objects of the S3 endpoint are lost or damaged")

func (a *app) s3Off(ctx context.Context, m *machine.Machine) error {
	if err := config.SetGateway(a.configFile, ""); err != nil {
		return err
	}
	for _, k := range m.Settings.Gateway.Keys {
		if err := a.removeSecret(k); err != nil {
			return err
		}
	}
	if err := a.applied(ctx, m.Settings); err != nil {
		return err
	}
	a.done("The S3 endpoint is off. Its objects stay.")
	return nil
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
	return u.Gateway.URL(), false
}

func (a *app) s3Env(ctx context.Context, m *machine.Machine, id string) error {
	g := &m.Settings.Gateway
	if len(g.Keys) == 0 {
		return hint(errors.New("the S3 endpoint is off"), "coffer s3 on")
	}
	if id == "" {
		id = g.Keys[0].AccessKey
	}
	k, err := findKey(g, id)
	if err != nil {
		return err
	}
	secret, err := a.readSecret(k.SecretFile)
	if err != nil {
		return fmt.Errorf("reading the secret key of the S3 endpoint: %w", err)
	}
	url, serving := endpoint(ctx, m.Settings)
	if !serving {
		a.note("! Nothing answers at %s yet. %s", url, startService())
	}
	e := s3Access{url, g.Region, k.AccessKey, secret}
	a.printText("export AWS_ENDPOINT_URL=%s\nexport AWS_REGION=%s\nexport AWS_DEFAULT_REGION=%[2]s\nexport AWS_ACCESS_KEY_ID=%s\nexport AWS_SECRET_ACCESS_KEY=%s",
		e.Endpoint, e.Region, e.AccessKey, e.SecretKey)
	return a.answer(e)
}

func findKey(g *config.Gateway, id string) (config.GatewayKey, error) {
	i := slices.IndexFunc(g.Keys, func(k config.GatewayKey) bool { return k.AccessKey == id })
	if i < 0 {
		return config.GatewayKey{}, hint(usagef("there is no access key %q", id), "coffer s3 key list")
	}
	return g.Keys[i], nil
}

// s3KeyAdded is the output of "s3 key add" with --json.
type s3KeyAdded struct {
	AccessKey  string `json:"access_key"`
	SecretFile string `json:"secret_file"` // the file that contains the secret key
}

func (a *app) s3KeyAdd(ctx context.Context, m *machine.Machine, k config.GatewayKey) error {
	if k.AccessKey == "" {
		k.AccessKey = "COFFER" + rand.Text()[:14]
	}
	k.SecretFile = filepath.Join("secrets", "gateway-"+k.AccessKey)
	if err := m.Settings.Gateway.Check(); err != nil {
		return hint(err, "Correct it: coffer config edit")
	}
	if _, err := findKey(&m.Settings.Gateway, k.AccessKey); err == nil {
		return hint(usagef("there is an access key %q already", k.AccessKey), "coffer s3 key list")
	}
	next := *m.Settings
	next.Gateway.Keys = append(slices.Clone(next.Gateway.Keys), k)
	if err := checkGateway(&next); err != nil { // check the name before it becomes part of a file name
		return err
	}
	if err := machine.SaveSecret(a.configFile, k.SecretFile, rand.Text()+rand.Text()); err != nil {
		return err
	}
	if err := config.Add(a.configFile, &config.User{Gateway: config.Gateway{Keys: []config.GatewayKey{k}}}); err != nil {
		return errors.Join(err, os.Remove(filepath.Join(filepath.Dir(a.configFile), k.SecretFile)))
	}
	if m.Settings.Gateway.Listen == "" { // the first key turns the endpoint on
		if err := config.SetGateway(a.configFile, config.DefaultGateway); err != nil {
			return err
		}
	}
	label, sudo := "", ""
	if isTerminal(a.out) { // a script reads only the key
		label = tick + " New access key: "
	}
	if os.Getenv("SUDO_USER") != "" && a.configFile == config.SystemFile {
		sudo = "sudo "
	}
	a.printText("%s%s", label, k.AccessKey)
	a.note(`  Give it to S3 programs: eval "$(%scoffer s3 env --key %s)"`, sudo, k.AccessKey)
	return errors.Join(a.answer(s3KeyAdded{k.AccessKey, k.SecretFile}), a.applied(ctx, m.Settings))
}

func (a *app) s3KeyList(m *machine.Machine) error {
	t := a.table()
	for _, k := range m.Settings.Gateway.Keys {
		buckets := strings.Join(k.Buckets, " ")
		if buckets == "" {
			buckets = "all buckets"
		}
		fmt.Fprintf(t, "%s\t%s\t%s\n", k.AccessKey, k.Rights, buckets)
	}
	return errors.Join(a.answer(m.Settings.Gateway.Keys), t.Flush())
}

func (a *app) s3KeyRemove(ctx context.Context, m *machine.Machine, id string) error {
	k, err := findKey(&m.Settings.Gateway, id)
	if err != nil {
		return err
	}
	if err := config.Remove(a.configFile, "gateway.key", id); err != nil {
		return err
	}
	if err := a.removeSecret(k); err != nil {
		return err
	}
	a.note("%s is removed.", id)
	return a.applied(ctx, m.Settings)
}

// removeSecret deletes the file with the secret of an access key, if coffer has created it.
func (a *app) removeSecret(k config.GatewayKey) error {
	if filepath.Dir(k.SecretFile) != filepath.Join(filepath.Dir(a.configFile), "secrets") {
		return nil
	}
	if err := os.Remove(k.SecretFile); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
