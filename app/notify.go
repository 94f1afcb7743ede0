package app

import (
	"context"
	"crypto/sha256"
	"fmt"
	"path"
	"strings"

	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/notify"
	"coffer/machine"
)

// AddReceiver reads the URL of a notification receiver from file or a prompt, tests it and saves it.
func (a *App) AddReceiver(ctx context.Context, m *machine.Machine, r notify.Receiver, file string) error {
	address, err := a.readAddress(ctx, file, r.Example)
	if err != nil {
		return err
	}
	return a.SetReceiver(ctx, m, r, address)
}

// SetReceiver tests the secret URL of a notification receiver and saves it.
func (a *App) SetReceiver(ctx context.Context, m *machine.Machine, r notify.Receiver, address string) error {
	if err := r.Try(ctx, m.Settings, address); err != nil {
		return errhint.With(err, "Nothing was changed. The address looks like "+r.Example)
	}

	secret := path.Join(machine.SecretsFolder, r.Name+".url")
	if err := a.saveAddress(ctx, m, secret, address, func(cfg *config.Settings) { *r.File(&cfg.Notify) = secret }); err != nil {
		return err
	}
	a.Done("The server accepted a test message. From now on, the service reports problems there.")
	return nil
}

// AddPing tests and saves the URL of a monitoring service to ping after successful backups. The URL applies to the
// given folder, or to the whole machine if folder is empty.
func (a *App) AddPing(ctx context.Context, m *machine.Machine, folder, file string) error {
	name := "everything"
	secret := path.Join(machine.SecretsFolder, "ping-machine.url")
	use := func(cfg *config.Settings) { cfg.Notify.PingFile = secret }
	if folder != "" {
		folders, err := chosenFolders(m.Settings, []string{folder})
		if err != nil {
			return err
		}

		// The named folder comes before the folders inside it.
		name = folders[0].Name
		secret = path.Join(machine.SecretsFolder, fmt.Sprintf("ping-%.4x.url", sha256.Sum256([]byte(name))))
		use = func(cfg *config.Settings) {
			for i, f := range cfg.Folders {
				if f.Name == name {
					cfg.Folders[i].PingFile = secret
				}
			}
		}
	}

	address, err := a.readAddress(ctx, file, "https://hc-ping.com/UUID")
	if err != nil {
		return err
	}
	if err := notify.TryPing(ctx, address); err != nil {
		return errhint.With(err, "Nothing was changed.")
	}

	if err := a.saveAddress(ctx, m, secret, address, use); err != nil {
		return err
	}
	a.Done("The monitor accepted a test ping. From now on, the service calls it when %s is backed up.", name)
	return nil
}

// readAddress reads a secret address from a file, or asks for it if file is empty.
func (a *App) readAddress(ctx context.Context, file, example string) (address string, err error) {
	switch {
	case strings.Contains(file, "://"):
		err = Usagef("--url-file needs a file that contains the address")
	case file != "":
		address, err = a.ReadSecret(file)
	case a.Interactive:
		address, err = a.askField(ctx, "", ask.Field{Label: "Address, such as " + example + " (hidden)", Kind: ask.Hidden})
	default:
		err = Usagef("missing --url-file")
	}
	return strings.TrimSpace(address), err
}

// saveAddress stores a confidential URL in its own file, updates the configuration and reloads the service. The
// parameter named secret is the file's relative path. The callback must edit the configuration to refer to that file.
func (a *App) saveAddress(
	ctx context.Context, m *machine.Machine, secret, address string, use func(*config.Settings),
) error {
	if err := machine.SaveSecret(m.File, secret, address); err != nil {
		return fmt.Errorf("saving the address: %w", err)
	}
	return a.ChangeSettings(ctx, m, use)
}
