package web

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"coffer/internal/human"
	"coffer/keyring"
)

const keyTimeout = 30 * time.Second

func newSalt() string {
	var b [32]byte
	_, _ = rand.Read(b[:]) // it cannot fail
	return base64.RawURLEncoding.EncodeToString(b[:])
}

// passkeysWork returns whether the browser uses the host name that the passkeys were created for. Browsers offer them
// only under this name.
func passkeysWork(r *http.Request) bool {
	host, _, err := net.SplitHostPort(r.Host)
	return err == nil && strings.EqualFold(host, hostNames[0])
}

// passkey finds the passkey that a form names.
func (w *Web) passkey(ctx context.Context, r *http.Request) (keyring.Passkey, error) {
	all, err := w.c.Machine().Passkeys().List(ctx)
	i := slices.IndexFunc(all, func(p keyring.Passkey) bool { return p.ID() == r.PostFormValue("id") })
	if err == nil && i < 0 {
		err = errors.New("there is no such passkey")
	}
	if err != nil {
		return keyring.Passkey{}, err
	}
	return all[i], nil
}

// listTime is how long a view waits for the list of passkeys. After a recovery, a target must send the list once.
const listTime = time.Second

// listPasskeys lists the passkeys. If the list is not available, it returns none, because the rest of the view works
// without them.
func (w *Web) listPasskeys(ctx context.Context) []keyring.Passkey {
	ctx, cancel := context.WithTimeout(ctx, listTime)
	defer cancel()
	list := make(chan []keyring.Passkey, 1)
	go func() {
		all, err := w.c.Machine().Passkeys().List(ctx)
		if err != nil {
			w.log.Info("web: the passkeys are not known", zap.Error(err))
		}
		list <- all
	}()
	select {
	case all := <-list:
		return all
	case <-ctx.Done(): // a network disk that hangs ignores ctx
		return nil
	}
}

func (w *Web) renderUnlock(rw http.ResponseWriter, r *http.Request, status int, text string) {
	w.render(rw, status, "unlock", page{Title: "Open your backups", View: "/", Problem: text,
		Body: map[string]any{"Here": passkeysWork(r), "Passkeys": w.listPasskeys(r.Context()), "Password": w.c.Machine().Ring.Profile().Has(keyring.MethodPassword)}})
}

// unlock opens the backups with the secret of a passkey, which the script sends, or with a password or paper key that
// the user typed.
func (w *Web) unlock(rw http.ResponseWriter, r *http.Request) error {
	ctx, cancel := context.WithTimeout(r.Context(), keyTimeout)
	defer cancel()
	if r.PostFormValue("id") != "" {
		if err := w.openWithPasskey(ctx, r); err != nil {
			w.log.Warn("web: a passkey did not open the backups", zap.Error(err))
			http.Error(rw, "This passkey does not open your backups.", http.StatusForbidden)
			return nil
		}
		rw.WriteHeader(http.StatusNoContent)
		return nil
	}
	var newCard string
	var err error
	if password := r.PostFormValue("password"); password != "" {
		newCard, err = w.openWithPassword(ctx, r.PostFormValue("card"), password)
	} else {
		err = w.openWithPaper(ctx, r.PostFormValue("text"))
	}
	if err != nil {
		w.log.Warn("web: the backups were not opened", zap.Error(err))
		w.renderUnlock(rw, r, http.StatusForbidden, human.Sentence(err.Error()))
		return nil
	}
	if newCard != "" {
		w.render(rw, http.StatusOK, "problem", page{Title: "Your new card", View: "/", Body: map[string]string{
			"Text": "Your backups are open. Somebody else has tried passwords with your card, so it no longer works.",
			"Hint": "Keep your new card with your passport: " + newCard}})
		return nil
	}
	return w.done(rw, r, "/", "open")
}

func (w *Web) openWithPaper(ctx context.Context, text string) error {
	key, err := keyring.ParsePaper(text)
	if err != nil {
		return err
	}
	return w.c.Service.Unlock(ctx, key.Bytes())
}

func (w *Web) openWithPasskey(ctx context.Context, r *http.Request) error {
	p, err := w.passkey(ctx, r)
	if err != nil {
		return err
	}
	secret, ok := secretForm(r, "secret")
	if !ok {
		return errors.New("the page sent no secret")
	}
	key, err := p.Open(secret)
	if err != nil {
		return err
	}
	return w.c.Service.Unlock(ctx, key.Bytes())
}

// openWithPassword opens the backups with a password and the line on the card. If card is empty, it uses the card that
// a disk contains. If somebody else has tried passwords with the card, it returns a new card.
func (w *Web) openWithPassword(ctx context.Context, card, password string) (newCard string, err error) {
	m := w.c.Machine()
	got, err := m.KeyByPassword(ctx, &w.tries, card, password)
	if err != nil {
		return "", err
	}
	if err := w.c.Service.Unlock(ctx, got.Key); err != nil || !got.Strangers {
		return "", err
	}
	renewed, err := m.Card(ctx, true)
	if err != nil {
		return "", fmt.Errorf("your backups are open, but someone else has tried passwords with your card, and making a new card failed: %w", err)
	}
	return renewed.String(), nil
}

// secretForm reads a form field of 32 bytes.
func secretForm(r *http.Request, name string) (secret [32]byte, ok bool) {
	b, err := base64.RawURLEncoding.Strict().DecodeString(r.PostFormValue(name))
	ok = err == nil && len(b) == len(secret)
	copy(secret[:], b)
	clear(b)
	return secret, ok
}

// addPasskey adds a passkey. It answers with plain text, because the script shows it inside the view.
func (w *Web) addPasskey(rw http.ResponseWriter, r *http.Request) error {
	credential, err := base64.RawURLEncoding.Strict().DecodeString(r.PostFormValue("credential"))
	salt, ok := secretForm(r, "salt")
	secret, ok2 := secretForm(r, "secret")
	name := strings.TrimSpace(r.PostFormValue("name"))
	if err != nil || !ok || !ok2 || name == "" || len(name) > 100 {
		http.Error(rw, "The passkey was not added: the request is incomplete.", http.StatusBadRequest)
		return nil
	}
	ctx, cancel := context.WithTimeout(r.Context(), keyTimeout)
	defer cancel()
	ring := w.c.Machine().Ring
	key, err := ring.Key()
	if err == nil {
		var p keyring.Passkey
		if p, err = keyring.WrapPasskey(key, ring.Profile().Store, credential, name, salt, secret, time.Now()); err == nil {
			err = w.c.Machine().Passkeys().Add(ctx, p)
		}
	}
	if err != nil {
		w.log.Warn("web: passkey not added", zap.Error(err))
		http.Error(rw, "The passkey was not added. "+w.explain(err).text, http.StatusBadGateway)
		return nil
	}
	rw.WriteHeader(http.StatusNoContent)
	return nil
}

func (w *Web) removePasskey(rw http.ResponseWriter, r *http.Request) error {
	ctx, cancel := context.WithTimeout(r.Context(), keyTimeout)
	defer cancel()
	p, err := w.passkey(ctx, r)
	if err != nil {
		return err
	}
	if err := w.c.Machine().Passkeys().Remove(ctx, p); err != nil {
		return err
	}
	return w.done(rw, r, "/settings", "forgotten")
}
