package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"coffer/app/gateway"
	"coffer/app/op"
	"coffer/daemon/service"
	"coffer/daemon/service/endpoint"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/machine"
)

func (c *cli) s3Command() *cobra.Command {
	var id, listen string
	var key config.S3Key
	var readOnly, bypass, containers, here, yes bool
	on := &cobra.Command{
		Use: "on", Short: "Turn on the S3 gateway",
		Long: `Let S3 clients store encrypted objects on a target. The command first writes and reads a test
object, so you can also use it to test the gateway. If the service is not running, it saves the
settings and explains how to start it.

A target can serve only one computer's gateway. If another computer is using it, you are asked
whether to take over its objects.

With --containers, Docker and Podman containers on this computer can also connect. Other computers
can connect only if the settings contain tls_cert or allow_plain.`,
		RunE: c.withWritableMachine(func(ctx context.Context, m *machine.Machine, _ []string) error {
			if containers {
				port := portOf(cmp.Or(listen, m.Settings.S3.Listen, config.DefaultS3Listen))
				listen = net.JoinHostPort("0.0.0.0", port)
			}
			if here {
				if err := gateway.KeepObjectsHere(ctx, m); err != nil {
					return err
				}
			}
			return c.s3On(ctx, m, listen, yes)
		}),
	}
	on.Flags().BoolVar(&containers, "containers", false, "let containers on this computer use the gateway")
	on.Flags().BoolVar(&here, "here", false,
		"use this target as it is, even if objects were moved away or have not arrived")
	on.Flags().BoolVar(&yes, "yes", false, "do not prompt, even to stop another computer's gateway")
	on.Flags().StringVar(&listen, "listen", "", "listen on this `HOST:PORT` (default 127.0.0.1:9421)")

	off := &cobra.Command{
		Use: "off", Short: "Turn off the S3 gateway and remove its access keys",
		Long: `Turn off the S3 gateway and, after confirmation, delete its access keys. Buckets are no longer
backed up, but their objects and existing backups are kept.`,
		RunE: c.withMachine(func(ctx context.Context, m *machine.Machine, _ []string) error {
			return gateway.Disable(ctx, c.session, m, yes)
		}),
	}
	off.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")

	env := &cobra.Command{
		Use:   "env",
		Short: "Print the endpoint, region and access key for an S3 client",
		Example: "  eval \"$(coffer s3 env)\"\n  aws s3 mb s3://photos\n" +
			"  restic -r s3:$AWS_ENDPOINT_URL/restic init\n" +
			"  rclone copy photos :s3:photos --s3-provider Other --s3-env-auth --s3-endpoint $AWS_ENDPOINT_URL",
		RunE: c.withMachine(func(ctx context.Context, m *machine.Machine, _ []string) error { return c.s3Env(ctx, m, id) }),
	}
	env.Flags().StringVar(&id, "key", "", "print this access `KEY` instead of the first one")

	add := &cobra.Command{
		Use:     "add [NAME]",
		Short:   "Create an access key for an S3 client",
		Example: "  coffer s3 key add photos --bucket 'photos*' --read-only",
		Long:    `Create an access key. Use "coffer s3 env" to print it along with its secret.`,
		Args:    argCount(0, 1),
		RunE: c.withWritableMachine(func(ctx context.Context, m *machine.Machine, args []string) error {
			key.AccessKey = firstArg(args)
			if readOnly {
				key.Rights = "read"
			} else if bypass {
				key.Rights = "bypass"
			}
			added, err := gateway.AddAccessKey(ctx, c.session, m, key)
			if added == nil {
				return err
			}
			return errors.Join(c.printAccessKey(*added), err)
		}),
	}
	add.Flags().StringArrayVar(&key.Buckets, "bucket", nil,
		"limit the key to this `BUCKET`; a trailing * matches anything (repeatable; default all)")
	add.Flags().BoolVar(&readOnly, "read-only", false, "allow only read access")
	add.Flags().BoolVar(&bypass, "bypass-governance", false, "also allow bypassing governance, lifting legal holds and weakening the default retention")
	add.MarkFlagsMutuallyExclusive("read-only", "bypass-governance")

	listKeys := &cobra.Command{
		Use:   "list",
		Short: "List access keys without their secrets",
		RunE:  c.withMachine(func(_ context.Context, m *machine.Machine, _ []string) error { return c.s3KeyList(m) }),
	}
	remove := &cobra.Command{
		Use:   "remove NAME",
		Short: "Remove an access key",
		Long: `Revoke an access key and delete its secret. The revocation is stored on the gateway's target, so
neither a recovery nor an old settings file makes the key work again. If the target is offline, the
key stops working at once, and the service stores the revocation later.`,
		Args: argCount(1, 1),
		RunE: c.withMachine(func(ctx context.Context, m *machine.Machine, args []string) error {
			return gateway.RemoveAccessKey(ctx, c.session, m, args[0])
		}),
	}

	restore := &cobra.Command{
		Use:   "restore NAME",
		Short: "Accept a revoked access key again",
		Long: `A key that has left the settings, or whose secret has been replaced, stays revoked when it comes
back. If it was revoked by mistake, put it back with its old secret and run this command.`,
		Args: argCount(1, 1),
		RunE: c.withMachine(func(ctx context.Context, m *machine.Machine, args []string) error {
			return gateway.RestoreAccessKey(ctx, c.session, m, args[0])
		}),
	}

	keys := group("key", "Manage the access keys of S3 clients", add, listKeys, remove, restore)
	return group("s3", "Manage the S3 gateway",
		c.s3AddCommand(), c.s3ListCommand(), c.s3RemoveCommand(), on, off, env, c.s3MoveCommand(), c.s3AbortCommand(), c.s3ResumeCommand(), keys)
}

func (c *cli) s3AbortCommand() *cobra.Command {
	var all bool
	cmd := &cobra.Command{
		Use:   "abort",
		Short: "Free the space of abandoned uploads",
		Long: `Abort the multipart uploads that have received nothing for an hour, and free their space. An S3
client leaves such uploads behind when it crashes, and the gateway removes them by itself only
after a week. Objects are not affected.`,
		RunE: c.withWritableMachine(func(ctx context.Context, m *machine.Machine, _ []string) error {
			return gateway.AbortUploads(ctx, c.session, m, all)
		}),
	}
	cmd.Flags().BoolVar(&all, "all", false, "abort all unfinished uploads, even those that are still running")
	return cmd
}

// s3OnResult is the output of "s3 on" with --json.
type s3OnResult struct {
	Endpoint  string `json:"endpoint"`
	Pending   bool   `json:"pending"`              // the gateway is not responding until the service is started
	AccessKey string `json:"access_key,omitempty"` // only if the command has created the first access key
}

// s3On turns the gateway on, and creates an access key if there is none.
func (c *cli) s3On(ctx context.Context, m *machine.Machine, listen string, yes bool) error {
	if err := gateway.Prepare(ctx, c.session, m, listen, yes); err != nil {
		return err
	}
	s3 := &m.Settings.S3
	var first config.S3Key
	if len(s3.Keys) == 0 {
		var err error
		if first, err = gateway.CreateAccessKey(ctx, c.session, m, first); err != nil {
			return err
		}
	}

	err := gateway.Verify(ctx, c.session, m)
	stopped := errors.Is(err, service.ErrNotRunning)
	if err != nil && !stopped {
		return err
	}

	url := endpoint.ClientURL(*s3)
	details := describeEndpoint(s3)
	if first.AccessKey != "" {
		details = append(details, "Give its new access key to S3 clients: "+c.evalLine(first.AccessKey))
	}
	if stopped {
		c.printText("○ The S3 gateway is set up, but the service is not running. %s", op.StartServiceHint())
		c.printText("  It will listen at %s.", url)
	} else {
		c.session.Done("The S3 gateway is on, at %s.", url)
	}
	for _, line := range details {
		c.session.Frontend.Tell(ask.Message{Tone: ask.Detail, Text: line})
	}
	return c.emitJSON(s3OnResult{Endpoint: url, Pending: stopped, AccessKey: first.AccessKey})
}

// describeEndpoint returns lines about the target of the gateway and who can reach it.
func describeEndpoint(s3 *config.S3) []string {
	lines := []string{
		fmt.Sprintf("It stores objects only at %q, which must always be available.", s3.Target) +
			" A test object was stored there.",
	}
	if !s3.OnAllInterfaces() {
		return append(lines, "For clients in containers: coffer s3 on --containers")
	}

	const docker = "Docker needs: --add-host host.docker.internal:host-gateway"
	lines = append(lines, fmt.Sprintf("In containers, it is %s. %s", urlInContainers(s3), docker))
	if s3.TLSCert == "" && !s3.AllowPlain {
		lines = append(lines, "It refuses other computers, because it has no certificate.")
	}
	return lines
}

// portOf returns the port of HOST:PORT, or "".
func portOf(address string) string {
	_, port, _ := net.SplitHostPort(address)
	return port
}

// s3Env prints the shell variables for the access key id, or for the first key if id is empty.
func (c *cli) s3Env(ctx context.Context, m *machine.Machine, id string) error {
	s3 := &m.Settings.S3
	if s3.Listen == "" {
		return withHint(errors.New("the S3 gateway is off"), "coffer s3 on")
	}
	if len(s3.Keys) == 0 {
		return withHint(errors.New("the S3 gateway has no access key"), "coffer s3 key add")
	}
	if id == "" {
		id = s3.Keys[0].AccessKey
	}

	e, err := gateway.AccessOf(ctx, c.session, m, id)
	if err != nil {
		return err
	}
	c.printText("export AWS_ENDPOINT_URL=%s\nexport AWS_REGION=%s\nexport AWS_DEFAULT_REGION=%[2]s\n"+
		"export AWS_ACCESS_KEY_ID=%s\nexport AWS_SECRET_ACCESS_KEY=%s",
		human.ShellWord(e.Endpoint), human.ShellWord(e.Region), e.AccessKey, human.ShellWord(e.SecretKey))
	return c.emitJSON(e)
}

// s3KeyAddResult is the output of "s3 key add" with --json.
type s3KeyAddResult struct {
	AccessKey  string `json:"access_key"`
	SecretFile string `json:"secret_file"` // the file that contains the secret key
}

// printAccessKey prints the name of a new access key, and how to use it.
func (c *cli) printAccessKey(k config.S3Key) error {
	label := ""
	// A script reads only the key.
	if isTerminal(c.out) {
		label = ask.CheckMark + " New access key: "
	}
	c.printText("%s%s", label, k.AccessKey)
	c.note("  Give it to S3 clients: %s", c.evalLine(k.AccessKey))
	return c.emitJSON(s3KeyAddResult{AccessKey: k.AccessKey, SecretFile: k.SecretFile})
}

// evalLine returns the shell command that exports an access key to the environment.
func (c *cli) evalLine(accessKey string) string {
	sudo := ""
	if os.Getenv("SUDO_USER") != "" && c.session.ConfigFile == config.SystemFile {
		sudo = "sudo "
	}
	return fmt.Sprintf(`eval "$(%scoffer s3 env --key %s)"`, sudo, accessKey)
}

func (c *cli) s3KeyList(m *machine.Machine) error {
	t := c.table()
	for _, k := range m.Settings.S3.Keys {
		buckets := strings.Join(k.Buckets, " ")
		if buckets == "" {
			buckets = "all buckets"
		}
		fmt.Fprintf(t, "%s\t%s\t%s\n", k.AccessKey, k.Rights, buckets)
	}
	return errors.Join(c.emitJSON(m.Settings.S3.Keys), t.Flush())
}
