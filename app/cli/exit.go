package cli

import (
	"encoding/json"
	"errors"

	"coffer/app/op"
	"coffer/internal/advice"
	"coffer/internal/errhint"
	"coffer/vault/client"
)

// The exit statuses. 3, 10, 12 and 130 have similar meanings in restic.
const (
	ExitOK           = 0
	ExitFailed       = 1
	ExitUsage        = 2
	ExitIncomplete   = 3
	ExitNoBackups    = 10
	ExitWrongKey     = 12
	ExitVaultOffline = 13
	ExitKeyDestroyed = 15
	ExitDamaged      = 16
	ExitTemporary    = 75
	ExitConfig       = 78
	ExitInterrupted  = 130
)

// exitTexts explains the exit statuses in coffer(1).
var exitTexts = []struct {
	code int
	text string
}{
	{ExitOK, "success"},
	{ExitFailed, "failed, or something needs attention"},
	{ExitUsage, "invalid command line"},
	{ExitIncomplete, "finished, but files may be missing or out of date"},
	{ExitNoBackups, "there are no backups, or this computer is not set up"},
	{ExitWrongKey, "wrong password or paper key"},
	{ExitVaultOffline, "too few vault servers are online"},
	{ExitKeyDestroyed, "no password guesses are left; use the paper key"},
	{ExitDamaged, "backups are damaged"},
	{ExitTemporary, "the target is offline; try again"},
	{ExitConfig, "the settings are invalid"},
	{ExitInterrupted, "interrupted by a signal"},
}

// exitStatuses maps the cause of an error to the exit status.
var exitStatuses = [...]int{
	op.Failed:       ExitFailed,
	op.BadRequest:   ExitUsage,
	op.Incomplete:   ExitIncomplete,
	op.NoBackups:    ExitNoBackups,
	op.WrongKey:     ExitWrongKey,
	op.VaultOffline: ExitVaultOffline,
	op.KeyDestroyed: ExitKeyDestroyed,
	op.Damaged:      ExitDamaged,
	op.Temporary:    ExitTemporary,
	op.BadSettings:  ExitConfig,
	op.Interrupted:  ExitInterrupted,
}

// Explain returns the exit status of err, and what the user can do about it.
func Explain(err error) (status int, remedy advice.Hint) {
	cause, remedy := op.Explain(err)
	return exitStatuses[cause], remedy
}

// errAttention means that "status" has shown something that needs attention.
var errAttention = errors.New("something needs attention")

// withHint adds a remedy to err.
func withHint(err error, text string) error { return errhint.With(err, text) }

// errorResult is an error in JSON.
type errorResult struct {
	Error     string      `json:"error"`
	Hint      advice.Hint `json:"hint,omitempty"` // what to do
	Code      int         `json:"code"`           // the exit status
	TriesLeft *int        `json:"tries_left,omitempty"`
}

// finish reports err and returns the exit status.
func (c *cli) finish(err error) int {
	if err == nil {
		return ExitOK
	}

	code, remedy := Explain(err)
	if code == ExitInterrupted {
		err = errors.New("interrupted")
	}

	_, unprinted := op.SplitGaps(err)
	switch {
	// The command has already printed all that there is to say.
	case errors.Is(err, errAttention), unprinted == nil && !c.json:
	case c.json:
		f := errorResult{Error: err.Error(), Hint: remedy, Code: code}
		if wrong, ok := errors.AsType[*client.WrongPasswordError](err); ok {
			f.TriesLeft = &wrong.TriesLeft
		}
		// There is nowhere to report a failure to write to standard error.
		_ = json.NewEncoder(c.err).Encode(f)
	default:
		c.printError(errors.Join(unprinted...))
	}
	return code
}
