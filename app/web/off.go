package web

import (
	"context"
	"net/http"
	"slices"
	"time"

	"go.uber.org/zap"

	"coffer/app/install"
	"coffer/daemon"
	"coffer/daemon/service"
	"coffer/internal/advice"
)

// lastAlertWait limits how long turning off waits for a notification channel that does not answer.
const lastAlertWait = 15 * time.Second

func isWorking(st daemon.Status) bool {
	return slices.ContainsFunc(st.Targets, func(t daemon.TargetStatus) bool { return t.Busy })
}

// turnOff calls [install.TurnOff] from within the service. Since a stopped service cannot answer, it only pauses until then.
func (w *Web) turnOff(rw http.ResponseWriter, r *http.Request) error {
	if err := w.mayChangeAlerts(); err != nil {
		return err
	}
	if r.PostFormValue("sure") == "" {
		return &pageError{http.StatusBadRequest, "Nothing was changed.", advice.Say("Tick the box to turn coffer off.")}
	}

	// Running work would write its state again while the service stops. The pause keeps new work from starting, and ends
	// by itself.
	st := w.config.Status()
	if !isWorking(st) && !st.Paused {
		w.config.Pause(time.Minute)
		st = w.config.Status()
	}
	if isWorking(st) {
		return &pageError{http.StatusConflict, "coffer is still working on your backups.", advice.Say("Try again when it has finished.")}
	}

	// Closing the tab must not stop this halfway.
	ctx := context.WithoutCancel(r.Context())
	sendLastAlert := func() error {
		// An alert that is still unsent when the service stops would be lost.
		w.alertOwner("coffer was turned off")
		sending, cancel := context.WithTimeout(ctx, lastAlertWait)
		defer cancel()
		w.config.AwaitAlerts(sending)
		return nil
	}

	m := w.config.Machine()
	if err := install.TurnOff(ctx, m, sendLastAlert); err != nil {
		return err
	}
	w.access.render(rw, http.StatusOK, "frame.html", frameData{Page: page{Name: "ended", Title: "coffer is off", Body: st}, URL: r.URL})

	go func() {
		if err := service.NewClient(m.Settings.Control).Stop(ctx); err != nil {
			w.log.Warn("web: stopping the service", zap.Error(err))
		}
	}()
	return nil
}
