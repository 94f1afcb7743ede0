package cli

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"coffer/app/gateway"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/machine"
)

func (c *cli) s3AddCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "add NAME",
		Short: "Create a bucket that is backed up automatically",
		Long: `Create the bucket NAME and an access key of the same name that is limited to it, then print the
settings for your S3 client, including the secret key. The service backs up the bucket to all
targets.

The service must be running, and the endpoint is turned on if necessary. An existing bucket or
key is kept, so you can run the command again to see the settings.`,
		Example: "  coffer s3 add photos",
		Args:    argCount(1, 1),
		RunE: c.withWritableMachine(func(ctx context.Context, m *machine.Machine, args []string) error {
			return c.s3Add(ctx, m, args[0])
		}),
	}
}

// s3AddResult is the output of "s3 add" with --json.
type s3AddResult struct {
	gateway.EndpointAccess
	Bucket string `json:"bucket"`
}

// s3Add creates a bucket that is backed up automatically, and prints the settings that an S3 client needs to use it.
func (c *cli) s3Add(ctx context.Context, m *machine.Machine, name string) error {
	m, err := gateway.AddBucket(ctx, c.session, m, name)
	if err != nil {
		return err
	}
	access, err := gateway.AccessOf(ctx, c.session, m, name)
	if err != nil {
		return err
	}

	s3 := &m.Settings.S3
	var targets []string
	for _, t := range m.Targets() {
		targets = append(targets, strconv.Quote(t.Name))
	}
	c.session.Done("The bucket %q is ready. Its objects are stored at %q.", name, s3.Target)
	c.printText("  It is backed up to %s every few minutes.", human.And(targets))
	if len(targets) == 1 {
		c.note("! If %q is lost, the bucket and its backups are lost together.", s3.Target)
		c.note("  Add another disk, bucket or server: coffer target add")
	}

	c.printText("\nSettings for your S3 client:")
	w := c.table()
	fmt.Fprintf(w, "  Endpoint\t%s\n", access.Endpoint)
	if s3.OnAllInterfaces() {
		fmt.Fprintf(w, "  in containers\t%s\n", urlInContainers(s3))
	}
	fmt.Fprintf(w, "  Region\t%s\n", access.Region)
	fmt.Fprintf(w, "  Bucket\t%s\n", name)
	fmt.Fprintf(w, "  Access key\t%s\n", access.AccessKey)
	fmt.Fprintf(w, "  Secret key\t%s\n", access.SecretKey)
	fmt.Fprintf(w, "  Path style\ton\n")
	if err := w.Flush(); err != nil {
		return err
	}

	c.note("\nIn a shell: %s", c.evalLine(name))
	if !s3.OnAllInterfaces() {
		c.note("For clients in containers: coffer s3 on --containers")
	}
	return c.emitJSON(s3AddResult{EndpointAccess: access, Bucket: name})
}

// urlInContainers returns the address at which containers on this machine reach the endpoint.
func urlInContainers(s3 *config.S3) string {
	return strings.Replace(s3.URL(), "127.0.0.1", "host.docker.internal", 1)
}
