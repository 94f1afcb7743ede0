package web

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"

	"rsc.io/qr"

	"coffer/app"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/notify"
)

// phoneServer is the public server of the ntfy app, on which anyone who knows the name of a topic can read it.
const phoneServer = "https://ntfy.sh/"

// mayChangeAlerts applies the rules for starting a flow to a change that could silence the owner's security alerts.
func (w *Web) mayChangeAlerts() error {
	return w.checkOwner(action.EditSettings)
}

// alertOwner reports a change through the channels that are still configured, in case someone else has made it.
func (w *Web) alertOwner(what string) {
	w.config.Alert(what+" in a browser", advice.Say("If that was not you, check your settings."))
}

// phoneForm shows how to get alerts on a phone. It suggests a random topic unless the user has submitted one.
func (w *Web) phoneForm(r *http.Request) (page, error) {
	w.topic.CompareAndSwap(nil, new(newTopic()))
	address := cmp.Or(r.PostFormValue("address"), phoneServer+*w.topic.Load())
	body := map[string]any{"Address": address}
	if topic, public := strings.CutPrefix(address, phoneServer); public {
		code, err := qr.Encode(address, qr.M)
		if err != nil {
			return page{}, fmt.Errorf("drawing the QR code: %w", err)
		}
		body["Topic"] = topic
		body["Side"] = code.Size + 2*qrMargin
		body["Modules"] = qrPath(code)
	}
	return page{Name: "phone", Title: "Alerts on your phone", Body: body}, nil
}

func newTopic() string { return "coffer-" + strings.ToLower(rand.Text()[:20]) }

// qrMargin is the width in modules of the empty border that a QR code needs.
const qrMargin = 4

// qrPath returns the SVG path of the dark modules of code, inside its margin.
func qrPath(code *qr.Code) string {
	var path strings.Builder
	for y := range code.Size {
		for x := range code.Size {
			if code.Black(x, y) {
				fmt.Fprintf(&path, "M%d %dh1v1h-1z", x+qrMargin, y+qrMargin)
			}
		}
	}
	return path.String()
}

// addPhone sends a test message to the ntfy topic in the form field "address", and saves it.
func (w *Web) addPhone(r *http.Request) error {
	if err := w.mayChangeAlerts(); err != nil {
		return err
	}
	m := w.config.Machine()
	if m.Settings.Notify.Ntfy.URLFile != "" {
		return &pageError{http.StatusConflict, "A phone is set up already.", advice.Say("Turn its alerts off first.")}
	}

	ntfy := notify.Receivers[slices.IndexFunc(notify.Receivers, func(r notify.Receiver) bool { return r.Name == "ntfy" })]
	s, _ := w.newSession()
	err := w.reload(app.SetReceiver(r.Context(), s, m, ntfy, strings.TrimSpace(r.PostFormValue("address"))))
	if _, offline := errors.AsType[*net.OpError](err); offline {
		return &pageError{http.StatusBadGateway, "The test message could not be sent.",
			advice.Say("Check your internet connection, and try again.")}
	}
	if err != nil {
		return err
	}
	w.topic.Store(new(newTopic()))
	w.alertOwner("Alerts on a phone were turned on")
	return nil
}

// removePhone stops the messages to ntfy. The file with the address stays, because the last message still needs it.
func (w *Web) removePhone(r *http.Request) error {
	if err := w.mayChangeAlerts(); err != nil {
		return err
	}
	w.alertOwner("Alerts on a phone were turned off")
	s, _ := w.newSession()
	return w.reload(app.ChangeSettings(r.Context(), s, w.config.Machine(), func(cfg *config.Settings) { cfg.Notify.Ntfy.URLFile = "" }))
}

// testNotify sends a test message on every notification channel.
func (w *Web) testNotify(r *http.Request) (failed error) {
	for _, d := range w.config.TestNotify(r.Context()) {
		if d.Error != "" {
			failed = errors.Join(failed, errors.New(d.Channel+": "+d.Error))
		}
	}
	return failed
}
