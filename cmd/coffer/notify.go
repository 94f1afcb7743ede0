package main

import (
	"context"
	"crypto/sha256"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"coffer/internal/config"
	"coffer/internal/notify"
	"coffer/machine"
)

func (a *app) notifyCommand() *cobra.Command {
	var file string
	cmd := group("notify", "Set up and test messages about problems, or a ping")
	cmd.Long = `Each command asks for an address, sends a test, and saves the address if the test is accepted.
To set up mail, or to remove an address, use "coffer config edit".`
	cmd.Args = withoutAddress(noCommand)

	for _, r := range notify.Receivers {
		cmd.AddCommand(&cobra.Command{
			Use:   r.Name,
			Short: "Send messages to " + r.Example,
			Args:  withoutAddress(arguments(0, 0)),
			RunE: a.onToWrite(func(ctx context.Context, m *machine.Machine, _ []string) error {
				return a.addReceiver(ctx, m, r, file)
			}),
		})
	}
	cmd.AddCommand(&cobra.Command{
		Use:   "ping [FOLDER]",
		Short: "Call a monitor after each backup of a folder",
		Long: `A monitor such as healthchecks.io warns you when the calls stop, for example because this
machine is broken. Give each folder its own address.`,
		Args: withoutAddress(arguments(0, 1)),
		RunE: a.onToWrite(func(ctx context.Context, m *machine.Machine, args []string) error {
			return a.addPing(ctx, m, args, file)
		}),
	})

	for _, c := range cmd.Commands() {
		c.Flags().StringVar(&file, "url-file", "", "read the address from this `FILE`; - is standard input")
	}
	return cmd
}

// withoutAddress returns a check that refuses a URL among the arguments, and then calls check. The URL is a secret, and
// an error of check would repeat it.
func withoutAddress(check cobra.PositionalArgs) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if slices.ContainsFunc(args, func(arg string) bool { return strings.Contains(arg, "://") }) {
			return hint(usagef("the address is a secret, and other users can see a command line"),
				"Leave it out, and the command asks for it. A script can use --url-file.")
		}
		return check(cmd, args)
	}
}

// addReceiver tests and saves the address of r.
func (a *app) addReceiver(ctx context.Context, m *machine.Machine, r notify.Receiver, file string) error {
	address, err := a.readAddress(ctx, file, r.Example)
	if err != nil {
		return err
	}
	if err := r.Try(ctx, m.Settings, address); err != nil {
		return hint(err, "Nothing was changed. The address looks like "+r.Example)
	}

	secret := path.Join(machine.SecretsFolder, r.Name+".url")
	if err := a.saveAddress(ctx, m, secret, address, func(u *config.User) { *r.File(&u.Notify) = secret }); err != nil {
		return err
	}
	a.done("The server has accepted a test message. From now on, the service reports problems there.")
	return nil
}

// addPing tests and saves the address of the monitor of a folder.
func (a *app) addPing(ctx context.Context, m *machine.Machine, args []string, file string) error {
	folders, err := chosenFolders(m.Settings, args)
	if err != nil {
		return err
	}
	if len(args) == 0 && len(folders) > 1 {
		return hint(usagef("for which folder?"), "coffer notify ping FOLDER\nTo list the folders: coffer status")
	}

	// The named folder comes before the folders inside it.
	name := folders[0].Name

	address, err := a.readAddress(ctx, file, "https://hc-ping.com/UUID")
	if err != nil {
		return err
	}
	if err := notify.TryPing(ctx, address); err != nil {
		return hint(err, "Nothing was changed.")
	}

	secret := path.Join(machine.SecretsFolder, fmt.Sprintf("ping-%.4x.url", sha256.Sum256([]byte(name))))
	err = a.saveAddress(ctx, m, secret, address, func(u *config.User) {
		for i, f := range u.Folders {
			if f.Name == name {
				u.Folders[i].PingFile = secret
			}
		}
	})
	if err != nil {
		return err
	}
	a.done("The monitor has accepted a test ping. From now on, the service calls it when %s is backed up.", name)
	return nil
}

// readAddress reads a secret address from a file, or asks for it if file is empty.
func (a *app) readAddress(ctx context.Context, file, example string) (address string, err error) {
	switch {
	case strings.Contains(file, "://"):
		err = usagef("--url-file needs a file that contains the address")
	case file != "":
		address, err = a.readSecret(file)
	case a.interactive():
		address, err = a.askSecret(ctx, "Address, such as "+example+" (hidden): ")
	default:
		err = usagef("missing --url-file")
	}
	return strings.TrimSpace(address), err
}

// saveAddress writes address to the secret file with the relative path secret. Then it changes the settings with use,
// which must enter this path, and tells the service.
func (a *app) saveAddress(
	ctx context.Context, m *machine.Machine, secret, address string, use func(*config.User),
) error {
	if err := machine.SaveSecret(m.File, secret, address); err != nil {
		return fmt.Errorf("saving the address: %w", err)
	}
	if err := config.Edit(m.File, use); err != nil {
		return err
	}
	return a.reloadService(ctx, m.Settings)
}
