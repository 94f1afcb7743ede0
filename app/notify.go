package app

import (
	"context"
	"crypto/sha256"
	"fmt"
	"path"
	"strings"

	"coffer/app/op"
	"coffer/app/sources"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/notify"
	"coffer/machine"
)

// AddReceiver reads the URL of a notification receiver from file or a prompt, tests it and saves it.
func AddReceiver(ctx context.Context, s *op.Session, m *machine.Machine, r notify.Receiver, file string) error {
	address, err := readAddress(ctx, s, file, r.Example)
	if err != nil {
		return err
	}
	return SetReceiver(ctx, s, m, r, address)
}

// SetReceiver tests the secret URL of a notification receiver and saves it.
func SetReceiver(ctx context.Context, s *op.Session, m *machine.Machine, r notify.Receiver, address string) error {
	if err := r.Try(ctx, m.Settings, address); err != nil {
		return errhint.With(err, "Nothing was changed. The address looks like "+r.Example)
	}

	secret := path.Join(machine.SecretsFolder, r.Name+".url")
	if err := saveAddress(ctx, s, m, secret, address, func(cfg *config.Settings) { *r.File(&cfg.Notify) = secret }); err != nil {
		return err
	}
	s.Done("The server accepted a test message. From now on, the service reports problems there.")
	return nil
}

// AddPing tests and saves the URL of a monitoring service to ping after successful backups. The URL applies to the
// given folder, or to the whole machine if folder is empty.
func AddPing(ctx context.Context, s *op.Session, m *machine.Machine, folder, file string) error {
	name := "everything"
	secret := path.Join(machine.SecretsFolder, "ping-machine.url")
	use := func(cfg *config.Settings) { cfg.Notify.PingFile = secret }
	if folder != "" {
		folders, err := sources.Select(m.Settings, []string{folder})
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

	address, err := readAddress(ctx, s, file, "https://hc-ping.com/UUID")
	if err != nil {
		return err
	}
	if err := notify.TryPing(ctx, address); err != nil {
		return errhint.With(err, "Nothing was changed.")
	}

	if err := saveAddress(ctx, s, m, secret, address, use); err != nil {
		return err
	}
	s.Done("The monitor accepted a test ping. From now on, the service calls it when %s is backed up.", name)
	return nil
}

// readAddress reads a secret address from a file, or asks for it if file is empty.
func readAddress(ctx context.Context, s *op.Session, file, example string) (address string, err error) {
	switch {
	case strings.Contains(file, "://"):
		err = op.Usagef("--url-file needs a file that contains the address")
	case file != "":
		address, err = s.ReadSecret(file)
	case s.Interactive:
		address, err = s.AskField(ctx, "", ask.Field{Label: "Address, such as " + example + " (hidden)", Kind: ask.Hidden})
	default:
		err = op.Usagef("missing --url-file")
	}
	return strings.TrimSpace(address), err
}

// saveAddress stores a confidential URL in its own file, updates the configuration and reloads the service. The
// parameter named secret is the file's relative path. The callback must edit the configuration to refer to that file.
func saveAddress(
	ctx context.Context, s *op.Session, m *machine.Machine, secret, address string, use func(*config.Settings),
) error {
	if err := machine.SaveSecret(m.File, secret, address); err != nil {
		return fmt.Errorf("saving the address: %w", err)
	}
	return ChangeSettings(ctx, s, m, use)
}
