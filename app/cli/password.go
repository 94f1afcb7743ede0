package cli

import (
	"context"

	"github.com/spf13/cobra"

	"coffer/app/keys"
	"coffer/machine"
)

func addPasswordFlag(cmd *cobra.Command, o *keys.PasswordOptions) {
	cmd.Flags().StringVar(&o.File, "password-file", "", "read the password from this `FILE` (- for standard input)")
}

func addVaultFlag(cmd *cobra.Command, o *keys.PasswordOptions) {
	cmd.Flags().StringVar(&o.Vault, "vault", "",
		"read an invitation or pairing code from this `FILE` (- for standard input)")
}

func (c *cli) passwordCommand() *cobra.Command {
	var o keys.PasswordOptions
	var try, card, newCard, renew bool
	cmd := &cobra.Command{
		Use:   "password",
		Short: "Set, change or test the password",
		Long: `Protect this computer's key with a password and a vault, so that you can recover your backups
with your card and password if the computer is lost. Because the card is also stored on your
backup disks, except the one with your home folder, a disk and the password are enough. After
ten wrong guesses, the vault destroys its key.

If the vault has a single server, use the six words that coffer suggests, or at least 24 random
characters, because a thief who gets that server and your card can guess without limit.`,
		Example: `  coffer password
  coffer password --new-card    # if someone else has your card`,
		RunE: c.withWritableMachine(func(ctx context.Context, m *machine.Machine, _ []string) error {
			switch {
			case try:
				return c.emitOK(keys.TryPassword(ctx, c.session, m, o.File))
			case renew:
				return c.emitOK(keys.RenewPassword(ctx, c.session, m))
			case card || newCard:
				card, err := keys.ShowCard(ctx, c.session, m, newCard)
				if err != nil {
					return err
				}
				return c.emitJSON(passwordResult{OK: true, Card: card.String()})
			}

			set, err := keys.SetPassword(ctx, c.session, m, o)
			if err != nil {
				return err
			}
			return c.emitJSON(passwordResult{OK: true, Card: set.Card.String(), Missing: set.Missing})
		}),
	}

	fl := cmd.Flags()
	fl.BoolVar(&try, "try", false,
		"check that you remember the password and that it would work; resets the count of wrong guesses")
	fl.BoolVar(&card, "card", false, "print the card again")
	fl.BoolVar(&newCard, "new-card", false, "create a new card and revoke the old one")
	fl.BoolVar(&renew, "renew", false,
		"use the current servers, even if that makes the password easier to guess")
	cmd.MarkFlagsMutuallyExclusive("try", "card", "new-card", "renew")
	addPasswordFlag(cmd, &o)
	addVaultFlag(cmd, &o)
	return cmd
}

// passwordResult is the output of "password" with --json.
type passwordResult struct {
	OK      bool     `json:"ok"`
	Card    string   `json:"card,omitempty"`    // the line on the card
	Missing []string `json:"missing,omitempty"` // people whose servers did not take part
}

// emitOK prints the JSON result of a successful password or key test, or returns err if it is not nil.
func (c *cli) emitOK(err error) error {
	if err != nil {
		return err
	}
	return c.emitJSON(passwordResult{OK: true})
}
