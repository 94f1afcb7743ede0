package keys

import (
	"context"

	"coffer/app/op"
	"coffer/internal/action"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/keyring"
	"coffer/seal"
)

// choicePassword is offered next to the recovery sheet, so that a setup without a password needs no further question.
var choicePassword = ask.Choice{
	Value: "password", Name: "Add a password first", Icon: "locked",
	Detail: "With your backup disk, it opens your files without the sheet. You need an invitation from someone with a " +
		"coffer server, or a server of your own.",
}

// ProtectFirstKey sets up and returns the key's unlock methods: a paper key and, optionally, a password. The paper
// key is mandatory because malware on this machine could change the password and then erase the key.
//
// If paperKey is not empty, the key is written to that file instead of being printed.
func ProtectFirstKey(
	ctx context.Context, s *op.Session, settings *config.Settings, key seal.Key, paperKey string, password *PasswordDialog,
) (methods []keyring.Method, err error) {
	// Check the file before the user chooses a password.
	if paperKey != "" {
		if _, err := PaperKeyPath(settings, paperKey); err != nil {
			return nil, err
		}
	}

	byPassword := password.Vault != ""

	// An earlier setup may have left another vault.
	password.NewVault = true

	mayPrompt := paperKey == "" && !password.Yes && s.Interactive
	if paperKey == "" && !mayPrompt {
		return nil, errhint.Do(op.Usagef("what should open the backups if this computer is lost?"),
			"", action.Setup.With(action.PaperKey("FILE")))
	}

	paper := PaperMethod()
	if mayPrompt && !byPassword {
		chosen, err := issueFirstKeyPage(ctx, s, settings, key, "", choicePassword)
		if err != nil || chosen != choicePassword.Value {
			return []keyring.Method{paper}, err
		}
		password.joined, err = password.askInvitation(ctx, s, keyring.Vault(settings.StateDir, key))
		if err != nil {
			return nil, err
		}
		byPassword = true
	}

	if byPassword {
		method, err := password.protectWithPassword(ctx, s, settings, key)
		if err != nil {
			return nil, err
		}
		methods = append(methods, method)
	}

	if mayPrompt {
		const why = "If you ever forget your password, this sheet still opens your backups."
		_, err = issueFirstKeyPage(ctx, s, settings, key, why)
	} else if err = writePaperKey(s, paperKey, settings, key); err == nil {
		s.Warn("%s opens everything. Move it off this computer.", paperKey)
	}
	if err != nil {
		return nil, err
	}
	return append(methods, paper), nil
}
