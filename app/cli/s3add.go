package cli

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"coffer/app/gateway"
	"coffer/daemon/service/endpoint"
	"coffer/internal/action"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/machine"
)

func (c *cli) s3AddCommand() *cobra.Command {
	var backup, noBackup, public, noPublic, lock bool
	var retention string
	cmd := &cobra.Command{
		Use:   "add NAME",
		Short: "Create a bucket with an access key and a backup",
		Long: `Create the bucket NAME and an access key of the same name that is limited to it, then print the
settings for your S3 client, including the secret key.

The service backs up the bucket to all targets, so that you can get back objects that were deleted
or overwritten. This second copy takes about the bucket's size on each target, including the one
that stores the objects, plus the deleted and overwritten objects that older backups still have. By
default, monthly backups are kept forever. Use --retention for logs and other short-lived objects,
and --no-backup for a cache or for another program's backups.

The service must be running, and the S3 gateway is turned on if necessary. You can run the command
again to see the settings, or to turn the backup on or off. The bucket, its key and its existing
backups are kept. That also works for a bucket that an S3 client has created.

Nothing in a bucket is public unless you allow it with --public-reads. Its clients can then publish
objects with the ACL public-read or a bucket policy. --no-public-reads makes them all private again.

--object-lock lets clients protect versions from deletion, and turns on versioning. It cannot be
turned off again.`,
		Example: "  coffer s3 add photos\n  coffer s3 add logs --retention 7d\n  coffer s3 add build-cache --no-backup",
		Args:    argCount(1, 1),
		RunE: c.withWritableMachine(func(ctx context.Context, m *machine.Machine, args []string) error {
			choice := gateway.BackupIfNew
			if backup {
				choice = gateway.BackupOn
			} else if noBackup {
				choice = gateway.BackupOff
			}
			return c.s3Add(ctx, m, args[0], choice, retention, publicChoice(public, noPublic), lock)
		}),
	}
	cmd.Flags().BoolVar(&backup, "backup", false, "back up the bucket (the default for a new one)")
	cmd.Flags().BoolVar(&noBackup, "no-backup", false, "do not back up the bucket, and keep only one copy")
	cmd.Flags().StringVar(&retention, "retention", "", "keep deleted and overwritten objects in the backups for this `TIME`, or \"all\" or \"default\"")
	cmd.MarkFlagsMutuallyExclusive("backup", "no-backup")
	cmd.MarkFlagsMutuallyExclusive("retention", "no-backup")
	cmd.Flags().BoolVar(&public, "public-reads", false, "let the bucket's clients publish objects for anyone to read")
	cmd.Flags().BoolVar(&noPublic, "no-public-reads", false, "make all objects private (the default for a new bucket)")
	cmd.Flags().BoolVar(&lock, "object-lock", false, "permanently turn on Object Lock and versioning")
	cmd.MarkFlagsMutuallyExclusive("public-reads", "no-public-reads")
	return cmd
}

// s3AddResult is the output of "s3 add" with --json.
type s3AddResult struct {
	gateway.EndpointAccess
	Bucket   string `json:"bucket"`
	BackedUp bool   `json:"backed_up"`
}

// s3Add creates a bucket, and prints the settings that an S3 client needs to use it.
func (c *cli) s3Add(
	ctx context.Context, m *machine.Machine, name string, backup gateway.BackupChoice, retention string, public *bool, lock bool,
) error {
	// Changing only the public reads of an existing bucket neither creates a key nor prints a secret.
	if public != nil && !lock && backup == gateway.BackupIfNew && retention == "" {
		if _, err := gateway.Options(ctx, m, name); err == nil {
			if err := c.s3SetPublicReads(ctx, m, name, public); err != nil {
				return err
			}
			return c.emitJSON(s3AddResult{Bucket: name, BackedUp: m.Settings.BacksUpBucket(name)})
		}
	}

	m, err := gateway.AddBucketWithRetention(ctx, c.session, m, name, backup, retention)
	if err != nil {
		return err
	}
	if err := c.s3SetPublicReads(ctx, m, name, public); err != nil {
		return err
	}
	if err := c.s3TurnOnLock(ctx, m, name, lock); err != nil {
		return err
	}
	if !gateway.HasOwnKey(&m.Settings.S3, name) {
		c.session.Done("Your choice for the bucket %q is saved.", name)
		c.describeBucketBackup(m, name)
		return c.emitJSON(s3AddResult{Bucket: name, BackedUp: m.Settings.BacksUpBucket(name)})
	}
	access, err := gateway.AccessOf(ctx, c.session, m, name)
	if err != nil {
		return err
	}

	s3 := &m.Settings.S3
	c.session.Done("The bucket %q is ready. Its objects are stored at %q.", name, s3.Target)
	c.describeBucketBackup(m, name)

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
	return c.emitJSON(s3AddResult{EndpointAccess: access, Bucket: name, BackedUp: m.Settings.BacksUpBucket(name)})
}

// describeBucketBackup says whether a bucket is backed up, what that costs, and how to change it.
func (c *cli) describeBucketBackup(m *machine.Machine, name string) {
	if !m.Settings.BacksUpBucket(name) {
		c.printText("  It is not backed up, so deleted or overwritten objects cannot be restored.")
		c.note("  To back it up: %s", action.BackUpBucket.For(name))
		return
	}

	var targets []string
	for _, t := range m.Targets() {
		targets = append(targets, strconv.Quote(t.Name))
	}
	home := m.Settings.S3.Target
	source := m.Settings.Folders[slices.IndexFunc(m.Settings.Folders, func(f config.Folder) bool { return f.Bucket == name })]
	inForce := m.PoliciesInForce().For(source.Name)
	c.printText("  Its changes are backed up to %s within a few minutes.", human.And(targets))
	c.printText("  It then takes twice its size at %q, plus the deleted and overwritten objects in older backups.", home)
	c.printText("  These keep %s.", inForce.Describe())
	if wanted := m.Settings.Policies().For(source.Name); wanted.KeepsLess(inForce) {
		c.note("! The shorter policy (%s) needs your confirmation: %s", wanted, action.ConfirmKeep)
	} else if !source.HasOwnKeep() {
		c.note("  For short-lived objects, such as logs: %s --retention 7d", action.AddBucket.For(name))
	}
	c.note("  To do without the backup: %s", action.SkipBucketBackup.For(name))
	if len(targets) == 1 {
		c.note("! If %q is lost, the bucket and its backups are lost together.", home)
		c.note("  Add another disk, bucket or server: coffer target add")
	}
}

// urlInContainers returns the address at which containers on this machine reach the gateway.
func urlInContainers(s3 *config.S3) string {
	// A certificate is valid only for its own names.
	if s3.TLSCert != "" {
		return endpoint.ClientURL(*s3)
	}
	return strings.Replace(s3.URL(), "127.0.0.1", "host.docker.internal", 1)
}
