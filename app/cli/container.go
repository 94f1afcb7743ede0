package cli

import (
	"context"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"coffer/app/install"
	"coffer/app/targets"
	"coffer/app/web"
	"coffer/daemon/service"
	"coffer/internal/disk"
	"coffer/keyring"
	"coffer/seal"
)

func (c *cli) containerCommand() *cobra.Command {
	cmd := group("container", "Run the service with settings from the environment", &cobra.Command{
		Use:   "key",
		Short: "Print a new paper key for a container",
		Args:  argCount(0, 0),
		RunE: func(*cobra.Command, []string) error {
			_, err := fmt.Fprint(c.out, "# coffer paper key. It opens all backups.\n"+keyring.PaperText(seal.NewKey()))
			return err
		},
	}, &cobra.Command{
		Use:   "probe",
		Short: "Exit with status 0 if the container can serve its clients",
		Args:  argCount(0, 0),
		RunE:  func(cmd *cobra.Command, _ []string) error { return install.ProbeContainer(cmd.Context(), c.session) },
	})
	// Only the image runs this command.
	cmd.Hidden = true
	cmd.Long = `Run the service with watched folders, an S3 gateway with one bucket, or both.

  COFFER_TARGETS      space-separated folders and buckets; the first one stores the objects
  COFFER_FOLDERS      space-separated folders to watch and back up
  COFFER_EXCLUDE      space-separated paths and patterns to exclude from them
  COFFER_LIVE_DBS     space-separated directories of databases whose files are copied while they run
  COFFER_BUCKET       the name of the bucket and of its access key
  COFFER_NO_BACKUP    "true" leaves out the bucket's backup, which takes its size on each target
  COFFER_CACHE_SIZE   the space for the gateway's cache in the volume, such as 5GiB or 0
  COFFER_SECRET_KEY   the secret for that access key
  COFFER_PAPER_KEY    the output of "coffer container key"
  COFFER_METRICS      the address for Prometheus, such as 0.0.0.0:9422
  COFFER_ALLOW_NTFS   "true" accepts a new target on NTFS, where unplugging can destroy backups

To read the secrets from files, use COFFER_SECRET_KEY_FILE and COFFER_PAPER_KEY_FILE. Without
COFFER_TARGETS, the service uses the settings stored in the volume.

An unmounted disk looks like an empty folder, so the container refuses to use a new folder as a
target until you have run this command once with --empty.

If the volume is empty and the targets contain backups, the container resumes from them. An empty
bucket next to them needs --empty too.`

	var login targets.Login
	addLoginFlags(cmd, &login)
	var empty []string
	cmd.Flags().StringArrayVar(&empty, "empty", nil,
		"confirm that this `TARGET` is new or lost, set it up and exit (repeatable)")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		install.ProtectVolume(c.session)
		if len(empty) == 0 {
			return c.container(cmd.Context(), login)
		}

		settings, err := install.ReadContainerSettings(c.session, login)
		if err != nil {
			return err
		}
		return install.ConfirmEmpty(cmd.Context(), c.session, settings, empty)
	}
	return cmd
}

// container is the entry point of the container image. It applies the settings from environment variables, sets up the
// requested S3 bucket if necessary, and runs the service. It returns only on error.
func (c *cli) container(ctx context.Context, login targets.Login) error {
	// serve never returns.
	serve := func() { os.Exit(service.Main([]string{"--config", c.session.ConfigFile}, web.ForService)) }
	if os.Getenv(install.TargetsVariable) == "" && disk.Exists(c.session.ConfigFile) {
		serve()
	}

	settings, err := install.ReadContainerSettings(c.session, login)
	if err != nil {
		return err
	}
	m, err := install.ApplyContainerSettings(ctx, c.session, &settings)
	if err != nil {
		return err
	}

	// Start the service first, since only it can create a bucket. It exits the process on a signal.
	go serve()
	if err := install.PrepareBucket(ctx, c.session, m, settings); err != nil && ctx.Err() == nil {
		return err
	}

	// The goroutine with the service ends the process.
	select {}
}
