package mobile

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"coffer/appbackup"
)

// AppData is the part of the app's data that changes, such as its databases.
//
// It corresponds to [appbackup.Data]. The names differ because Swift has its own Data type and Java reserves
// "import".
type AppData interface {
	// ExportTo writes a consistent copy into the empty folder dir.
	ExportTo(dir string) error
	// ImportFrom moves a restored copy from dir into place. It is called again if it fails or the app is killed.
	// It replaces or merges the data that the app has, and must not prefer that data because it is newer.
	ImportFrom(dir string) error
}

// Account is the user's account on the app's server. Its methods only relay strings to and from that server. If the
// user needs to sign in again, start the error message with "denied:".
type Account interface {
	// LoadManifest returns the manifest most recently saved by any of the user's phones, or "" if there is none.
	LoadManifest() (string, error)
	// SaveManifest replaces the manifest. It must not return until the server has stored it.
	SaveManifest(manifest string) error
	// Group selects the user's vault by returning one of the vaults that were passed to Open.
	Group() (string, error)
	// Ticket returns the server's ticket for vault and owner.
	Ticket(vault, owner string) (string, error)
}

// dataAdapter adapts AppData to [appbackup.Data]. It ignores cancellation, because the app may still be using dir.
type dataAdapter struct {
	app AppData
}

func adaptData(app AppData) appbackup.Data {
	if app == nil {
		return nil
	}
	return dataAdapter{app}
}

func (a dataAdapter) Export(_ context.Context, dir string) error { return fromApp(a.app.ExportTo(dir)) }

func (a dataAdapter) Import(_ context.Context, dir string) error {
	return fromApp(a.app.ImportFrom(dir))
}

type accountAdapter struct {
	app Account
}

func adaptAccount(app Account) appbackup.Account {
	if app == nil {
		return nil
	}
	return accountAdapter{app}
}

func (a accountAdapter) Load(ctx context.Context) (string, error) {
	return callApp(ctx, a.app.LoadManifest)
}

// Save asks the app to store the manifest in the user's account. It ignores cancellation, because an abandoned
// request could overwrite a later one.
func (a accountAdapter) Save(_ context.Context, manifest string) error {
	return fromApp(a.app.SaveManifest(manifest))
}

func (a accountAdapter) Group(ctx context.Context) (string, error) { return callApp(ctx, a.app.Group) }

func (a accountAdapter) Ticket(ctx context.Context, vault, owner string) (string, error) {
	return callApp(ctx, func() (string, error) { return a.app.Ticket(vault, owner) })
}

// callApp calls a method implemented by the app. On cancellation it returns immediately, leaving the method to finish
// in the background.
func callApp[T any](ctx context.Context, method func() (T, error)) (T, error) {
	var none T
	if err := ctx.Err(); err != nil {
		return none, err
	}

	type result struct {
		value T
		err   error
	}
	done := make(chan result, 1)
	go func() {
		value, err := method()
		done <- result{value, fromApp(err)}
	}()

	select {
	case r := <-done:
		return r.value, r.err
	case <-ctx.Done():
		return none, ctx.Err()
	}
}

// errorPrefixes are the message prefixes with which the app marks an error as not worth retrying.
var errorPrefixes = map[string]error{
	"full:":    appbackup.ErrFull,
	"denied:":  appbackup.ErrDenied,
	"failed:":  appbackup.ErrFailed,
	"missing:": fs.ErrNotExist,
}

// fromApp converts an exception thrown by the app into a Go error based on its message, which is all that the
// bindings preserve.
func fromApp(err error) error {
	if err == nil {
		return nil
	}

	text := err.Error()
	if text == "" {
		return errors.New("the app threw an exception without a message")
	}
	for prefix, kind := range errorPrefixes {
		if rest, found := strings.CutPrefix(text, prefix); found {
			return fmt.Errorf("%w:%s", kind, rest)
		}
	}
	return errors.New(text)
}
