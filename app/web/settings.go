package web

import (
	"cmp"
	"errors"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"coffer/app"
	"coffer/daemon"
	"coffer/internal/config"
	"coffer/internal/problem"
	"coffer/keyring"
)

// reload makes the service reload its configuration after an edit, and returns an error if the configuration is
// invalid. If the edit itself failed, as reported by err, reload just returns err.
func (w *Web) reload(err error) error {
	if err != nil {
		return err
	}
	if now := w.config.ReloadSettings(); now.Error != "" {
		return errors.New(now.Error)
	}
	return nil
}

// settingsView is the data of the settings pages.
type settingsView struct {
	Settings *config.Settings // as they are in the file
	Status   daemon.Status
	File     string
	Root     bool // the service runs as root

	// When each unlock method was added. The time is zero if there is no such method.
	Sheet, Heirs time.Time

	Password verdict

	Saved string     // the name of the setting that has just been changed
	Undo  url.Values // the form that reverts this change; nil if there is none
}

// settingsPage returns a view that shows the settings with the named template.
func (w *Web) settingsPage(name, title string) func(*http.Request) (page, error) {
	return func(r *http.Request) (page, error) {
		m := w.config.Machine()
		cfg, err := config.Load(m.File)
		if err != nil {
			return page{}, err
		}

		v := settingsView{Settings: cfg, Status: w.config.Status(), File: m.File, Root: w.config.User == 0}
		for _, method := range m.Ring.Profile().UnlockMethods() {
			switch {
			case method.Kind == keyring.MethodPaper:
				v.Sheet = method.Since
			case method.Kit != nil:
				v.Heirs = method.Since
			}
		}

		v.Password = passwordVerdicts[w.config.Password().State]
		v.Saved = r.FormValue("saved")
		if was := r.FormValue("was"); was != "" {
			v.Undo = url.Values{"name": {v.Saved}, "value": {was}}
		}
		return page{Name: name, Title: title, Body: v}, nil
	}
}

// toggle is the state of one control of the settings page.
type toggle struct {
	Name, Value string
	Saved       bool
	Undo        url.Values
}

// Control returns the control for the setting with the given name; see [valueOf].
func (v settingsView) Control(name string) toggle {
	return toggle{Name: name, Value: valueOf(v.Settings, name), Saved: v.Saved == name, Undo: v.Undo}
}

// Folder returns the status of the named source, which is empty until the service has loaded the settings.
func (v settingsView) Folder(name string) daemon.FolderStatus {
	return folderNamed(v.Status, name)
}

func folderNamed(st daemon.Status, name string) (f daemon.FolderStatus) {
	if i := slices.IndexFunc(st.Folders, func(f daemon.FolderStatus) bool { return f.Name == name }); i >= 0 {
		f = st.Folders[i]
	}
	return f
}

// OwnSchedules returns the folders that are not backed up at the general times.
func (v settingsView) OwnSchedules() []config.Folder {
	return slices.DeleteFunc(slices.Clone(v.Settings.Folders), func(f config.Folder) bool { return slices.Equal(f.Schedule, v.Settings.Schedule) })
}

// KeyProblems returns the reasons why the user's sheets or password may not open the backups.
func (v settingsView) KeyProblems() problem.List {
	return slices.DeleteFunc(slices.Clone(v.Status.Problems), func(p problem.Problem) bool {
		return !slices.Contains([]problem.Kind{problem.Key, problem.Sheet, problem.Heirs, problem.Vault}, p.Kind)
	})
}

// SheetWorks reports whether there is a recovery sheet, and no problem casts doubt on it.
func (v settingsView) SheetWorks() bool { return !v.Sheet.IsZero() && sheetWorks(v.Status.Problems) }

// Eras returns the picture of the retention policy.
func (v settingsView) Eras() []era { return erasOf(v.Settings.Keep) }

// era is one period in the picture of a retention policy.
type era struct {
	Name, Kept string
	Bars       []column // X is a percentage
	Loses      bool     // a proposed policy deletes versions from this period
}

// erasOf draws the policy k, the oldest period first. It returns nil for a policy that the user has written into the
// file, whose periods may have any length.
func erasOf(k config.Keep) []era {
	hours := k.HourlyDays()
	if !k.All && (presetOf(k) == "" || (hours != 0 && hours != config.PromisedDays)) {
		return nil
	}

	eras := []era{{Name: "Older"}, {Name: "Past year"}, {Name: "Past month"}, {Name: "Past 2 days"}}
	draw := func(i int, kept string, n int) {
		eras[i].Kept, eras[i].Bars = kept, nil
		for j := range n {
			x := (float64(j) + 0.5) / float64(n)
			height := math.Round(14 + 14*(float64(i)+x))
			eras[i].Bars = append(eras[i].Bars, column{X: math.Round(1000*x)/10 - 1, Y: 72 - height, Height: height})
		}
	}

	const every = 28
	draw(0, "Not kept", 0)
	draw(1, "Not kept", 0)
	draw(2, "One a day", 9)
	draw(3, "Every change", every)
	if k.Monthly > 0 {
		draw(0, "One a month", 3)
	}
	if k.Weekly > 0 {
		draw(1, "One a week", 6)
	}
	if hours > 0 {
		draw(2, "One an hour", 14)
	}
	if k.All {
		for i := range eras {
			draw(i, "Every change", every)
		}
	}
	return eras
}

// presetOf returns the name of the [config.KeepPresets] entry that k follows apart from its two switches, or "".
func presetOf(k config.Keep) string {
	k.All, k.Hourly = false, nil
	k = k.OrDefault()
	if i := slices.IndexFunc(config.KeepPresets, func(r config.KeepPreset) bool { return r.Keep == k }); i >= 0 {
		return config.KeepPresets[i].Name
	}
	return ""
}

// valueOf returns the value of a setting as its form field has it, or "" if no control can express it.
func valueOf(cfg *config.Settings, name string) string {
	words := map[bool]string{true: "yes", false: "no"}
	switch name {
	case "when":
		return cmp.Or(strings.Join(cfg.Schedule, ";"), "change")
	case "mobile":
		return words[!*cfg.Power.Metered] // the setting says whether to wait on such a network
	case "desktop":
		return words[cfg.Notify.OnDesktop()]
	case "keep":
		if cfg.Keep.All {
			return "all"
		}
		return presetOf(cfg.Keep)
	case "hourly":
		return words[cfg.Keep.HourlyDays() > 0]
	case "all":
		return words[cfg.Keep.All]
	}
	return ""
}

// setValue is the inverse of [valueOf]. It reports whether there is such a setting with such a value.
func setValue(cfg *config.Settings, name, value string) bool {
	on := value == "yes"
	preset := slices.IndexFunc(config.KeepPresets, func(k config.KeepPreset) bool { return k.Name == value })
	switch {
	case name == "when" && value == "change":
		cfg.Schedule = nil
	case name == "when":
		cfg.Schedule = strings.Split(value, ";") // an entry may contain commas
	case name == "keep" && preset >= 0:
		cfg.Keep = config.KeepPresets[preset].Keep.WithHourly(cfg.Keep.Hourly)
	case !on && value != "no":
		return false
	case name == "mobile":
		cfg.Power.Metered = new(!on)
	case name == "desktop":
		cfg.Notify.Desktop = new(on)
	case name == "hourly" && on:
		cfg.Keep.Hourly = new(config.PromisedDays)
	case name == "hourly":
		cfg.Keep.Hourly = new(0)
	case name == "all":
		cfg.Keep.All = on
	default:
		return false
	}
	return true
}

// settingSections maps each setting to the part of the page that shows it.
var settingSections = map[string]string{
	"when": "when", "mobile": "when", "desktop": "alerts", "keep": "keep", "hourly": "keep", "all": "keep",
}

// proposedSettings returns the settings before and after the change in the form fields "name" and "value".
func (w *Web) proposedSettings(r *http.Request) (current, next *config.Settings, err error) {
	if current, err = config.Load(w.config.Machine().File); err != nil {
		return nil, nil, err
	}
	next = new(*current)
	if !setValue(next, r.FormValue("name"), r.FormValue("value")) {
		return nil, nil, &pageError{http.StatusBadRequest, "There is no such setting.", nil}
	}
	next.Keep = next.Keep.OrDefault()
	return current, next, nil
}

// changeSetting saves one setting, and shows it with a button that undoes the change. A change that would remove old
// versions first leads to [Web.confirmKeep], which adds the form field "sure".
func (w *Web) changeSetting(rw http.ResponseWriter, r *http.Request) error {
	current, next, err := w.proposedSettings(r)
	if err != nil {
		return err
	}
	name, value := r.FormValue("name"), r.FormValue("value")
	keepsLess := next.Keep.KeepsLess(current.Keep)
	if keepsLess {
		if err := w.checkSession(); err != nil {
			return err
		}
		if r.FormValue("sure") == "" {
			w.redirect(rw, r, link("/settings/keep", "name", name, "value", value))
			return nil
		}
		w.alertOwner("The time for which old versions are kept was shortened")
	}
	if current.Notify.OnDesktop() && !next.Notify.OnDesktop() {
		if err := w.mayChangeAlerts(); err != nil {
			return err
		}
		w.alertOwner("Alerts on this computer were turned off")
	}

	s, _ := w.newSession()
	err = app.ChangeSettings(r.Context(), s, w.config.Machine(), func(cfg *config.Settings) { setValue(cfg, name, value) })
	if err := w.reload(err); err != nil {
		return err
	}
	if keepsLess {
		if err := w.config.Machine().ConfirmKeep(next.Keep); err != nil {
			return err
		}
	}
	w.redirect(rw, r, link("/settings", "saved", name, "was", undoValue(current, next, name))+"#"+settingSections[name])
	return nil
}

// undoValue returns the value of the named setting that turns next back into current. It returns "" if no control can
// bring back the whole retention policy, such as 90 days of hourly versions.
func undoValue(current, next *config.Settings, name string) string {
	was := valueOf(current, name)
	undone := *next
	if !setValue(&undone, name, was) || undone.Keep.KeepsLess(current.Keep) {
		return ""
	}
	return was
}

// confirmKeep asks before the retention policy becomes shorter.
func (w *Web) confirmKeep(r *http.Request) (page, error) {
	current, next, err := w.proposedSettings(r)
	if err != nil {
		return page{}, err
	}

	// The policy in the file may itself be unconfirmed.
	inForce := current.Keep.Union(w.config.Machine().KeepInForce())
	before, after := erasOf(inForce), erasOf(next.Keep)
	for i := range min(len(before), len(after)) {
		after[i].Loses = len(after[i].Bars) < len(before[i].Bars)
	}
	return page{Name: "keep", Title: "Keep fewer old versions?", Body: map[string]any{
		"Name": r.FormValue("name"), "Value": r.FormValue("value"),
		"Current": inForce, "Next": next.Keep, "Before": before, "After": after,
	}}, nil
}

// showTarget shows one target, with everything that can be done to it.
func (w *Web) showTarget(r *http.Request) (page, error) {
	all := w.config.Status().Targets
	i := slices.IndexFunc(all, func(t daemon.TargetStatus) bool { return t.Name == r.FormValue("name") })
	if i < 0 {
		return page{}, errNoPage
	}
	return page{Name: "place", Title: all[i].Name, Body: map[string]any{
		"Place": newTargetView(all[i]), "Only": len(all) == 1, "CanEject": canEject,
	}}, nil
}
