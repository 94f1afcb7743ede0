package keys

import (
	"context"
	"errors"

	"coffer/app/op"
	"coffer/internal/ask"
	"coffer/internal/errhint"
	"coffer/internal/secret"
	"coffer/internal/strength"
	"coffer/keyring"
	"coffer/vault/client"
)

// checkNewPassword returns an error if a password must not be set. A single server can be stolen together with a backup disk,
// after which nothing limits the guesses. personal lists words that are easy to guess for this user.
func checkNewPassword(password string, singleServer bool, personal ...string) error {
	err := strength.Check(password, client.NormalizePassword, personal...)
	if err == nil && singleServer {
		err = strength.CheckOffline(password, personal...)
	}

	switch {
	case errors.Is(err, secret.ErrOuterSpace):
		return errhint.With(err, "Remove the space, because you would not see that it is needed.")
	case errors.Is(err, strength.ErrWeak) && singleServer:
		return errhint.With(err, "Use the six words that coffer suggests when it asks for a password, "+
			"or at least 24 random characters from a password manager.")

	// A recovery would take it for the start of a paper key.
	case err == nil && keyring.IsPaperLine(password):
		return errors.New("this is a line of a paper key, which cannot be a password")
	}
	return err
}

// readNewPassword reads a password from the given file or prompts for it twice, and calls check to validate it. If only a
// single server will protect the password, the prompt suggests a strong password.
func readNewPassword(
	ctx context.Context, s *op.Session, file string, singleServer bool, check func(string) error,
) (string, error) {
	if file != "" || !s.Interactive {
		password, err := s.ReadPassword(ctx, file, "")
		if err != nil {
			return "", err
		}
		return password, check(password)
	}

	q := ask.Question{
		Title: "Choose a password",
		Text: "If this computer is lost, you need it to get your files back. " +
			"Four or more random words make a good password.",
		Fields: []ask.Field{
			{Label: "New password", Kind: ask.Hidden, Check: check},
			{Label: "Again", Kind: ask.Hidden},
		},
		Button:      "Set the password",
		AccessEvent: "A new password was chosen",
		Check: func(answer ask.Answer) error {
			if answer[0] != answer[1] {
				return errors.New("the passwords do not match")
			}
			return nil
		},
	}
	if singleServer {
		q.Text = "Use these six words as your password. Even without a limit on tries, guessing them would take far too long."
		q.Secret = []ask.Line{{Label: "Six words", Text: strength.Generate()}}
	}
	answer, err := s.Ask(ctx, q)
	return answer.First(), err
}
