package web

import (
	"cmp"
	"net/http"
	"path/filepath"
	"slices"
	"strings"

	"coffer/internal/action"
	"coffer/internal/ask"
	"coffer/internal/config"
)

// button is how the web UI offers an action. Exactly one of Flow, Link, Post and Command is set.
type button struct {
	Text string

	Flow    string // the name of the flow that it starts
	Arg     string // for [ask.Offer.ForArg]
	Link    string // the view that it opens
	Post    string // the route that it posts to
	Path    string // the field "path" of that request
	Command string // the web UI cannot perform the action, so the user has to type this
}

// asCommand shows an action as a command for a terminal.
func asCommand(a action.Action) button { return button{Command: a.String()} }

// labelled returns b with a shorter text, for a place where its context says the rest. b may be nil.
func labelled(text string, b *button) *button {
	if b != nil {
		b.Text = text
	}
	return b
}

// buttonFor returns a button that performs a suggested action, or leads to the page for it. If the web UI cannot
// perform the action, the result shows the equivalent terminal command. The button for dismissing an alert only links
// to the overview, which explains the consequences.
func (w *Web) buttonFor(a action.Action) button {
	if w.config.Machine().ReadOnly != nil {
		return asCommand(a)
	}

	// A service running as root offers no flows, because the browser belongs to an unprivileged user.
	if b, ok := flowButton(w.config.Flows, a); ok && w.config.User == 0 {
		return button{Text: b.Text, Command: a.AsRoot().String()}
	} else if ok {
		return b
	}
	return cmp.Or(linkButton(a), postButton(a), asCommand(a))
}

// linkButton returns a link to the page on which the user can perform the action, or the zero button if there is no
// such page.
func linkButton(a action.Action) button {
	path, backup := a.Arg(0), a.Arg(1)
	switch {
	case a.Is(action.ShowStatus), a.Is(action.DismissAlert):
		return button{Text: "Show the overview", Link: "/"}
	case a.Is(action.ShowFriends):
		return button{Text: "Show the servers", Link: "/password"}
	case a.Is(action.ListAccessKeys):
		return button{Text: "Show the buckets", Link: "/buckets"}
	case a.Is(action.ShowHistory):
		return button{Text: "Show the activity", Link: "/activity"}
	case a.Is(action.ListUnreadable):
		return button{Text: "See which", Link: "/activity"}
	case a.Is(action.Restore), a.Is(action.Restore.With(action.To("DIR"))):
		return button{Text: "Show the files", Link: link("/files", "path", path)}
	case a.Is(action.Find) && path != "":
		return button{Text: "Find it", Link: link("/files", "find", filepath.Base(path))}
	case a.Is(action.ExcludeIn) && path != "":
		return button{Text: "Exclude files", Link: link("/folders/exclude", "folder", config.FolderName(path))}
	case a.Is(action.RestoreMissing):
		return button{Text: "See what is missing", Link: previewLink(path, backup, modeMissing)}
	case a.Is(action.RestoreExact):
		return button{Text: "See what would change", Link: previewLink(path, backup, modeExact)}
	case a.Is(action.RemoveFolder), a.Is(action.Exclude):
		return button{Text: "Open the settings", Link: "/settings#what"}
	case a.Is(action.RemoveTarget), a.Is(action.ListTargets):
		return button{Text: "Open the settings", Link: "/settings#where"}
	case a.Is(action.AddFolder) && path == "":
		return button{Text: "Choose folders", Link: "/folders/add"}
	}
	return button{}
}

// postButton returns a button that performs the action with a single POST request, or the zero button if the action
// has no such request.
func postButton(a action.Action) button {
	path := a.Arg(0)
	isPath := strings.HasPrefix(path, "~") || filepath.IsAbs(path) // rather than a placeholder
	switch {
	case a.Is(action.RestoreBackup) && isPath && a.Arg(1) != "":
		return button{Text: "Put back from that backup", Post: link("/files", "backup", a.Arg(1)), Path: path}
	case a.Is(action.AddFolder) && path != "":
		return button{Text: "Add the folder", Post: "/folders/add", Path: path}
	case a.Is(action.DismissReminder):
		return button{Text: "Dismiss the reminder", Post: "/dismiss/rewind", Path: path}
	case a.Is(action.DismissOmission):
		return button{Text: "Do not back it up", Post: "/dismiss/folder", Path: path}
	case a.Is(action.DismissLiveDatabase):
		return button{Text: "Copy the files anyway", Post: "/dismiss/db", Path: path}
	case a.Is(action.DismissCloudOnly):
		return button{Text: "Do not back them up", Post: "/dismiss/cloud", Path: path}
	case a.Is(action.BackUpBucket) && path != "":
		return button{Text: "Back up the bucket", Post: link("/buckets/bucket", "name", path, "backup", "yes")}
	case a.Is(action.SkipBucketBackup) && path != "":
		return button{Text: "Keep one copy", Post: link("/buckets/bucket", "name", path, "backup", "no")}
	case a.Is(action.BackUp) && path == "":
		// Naming a path would also accept a dump that has shrunk, which this button does not.
		return button{Text: "Back up now", Post: "/backup"}
	case a.Is(action.Pause):
		return button{Text: "Pause for an hour", Post: "/pause?for=1h"}
	case a.Is(action.Resume):
		return button{Text: "Resume now", Post: "/resume"}
	}
	return button{}
}

// flowButton looks among the offers for a flow (interactive dialogue) that performs the action, and returns a button
// to start that flow. ok is false if there is no such flow, or if the action lacks an argument required by the flow.
func flowButton(offers []ask.Offer, a action.Action) (b button, ok bool) {
	i := slices.IndexFunc(offers, func(o ask.Offer) bool { return o.Performs(a) })
	if i < 0 {
		return b, false
	}

	b = button{Text: offers[i].Button, Flow: offers[i].Name()}
	if offers[i].ForArg == nil {
		return b, true
	}
	b.Arg = a.Arg(0)
	return b, b.Arg != ""
}

// namedOffer returns the interactive dialogue that the request asks to start. The "flow" form field holds its name, and
// "arg" holds its argument, if it takes one.
func namedOffer(offers []ask.Offer, r *http.Request) (ask.Offer, error) {
	i := slices.IndexFunc(offers, func(o ask.Offer) bool { return o.Name() == r.PostFormValue("flow") })
	if i < 0 {
		return ask.Offer{}, errNoPage
	}

	offer := offers[i]
	if offer.ForArg != nil {
		offer.Flow = offer.ForArg(r.FormValue("arg"))
	}
	return offer, nil
}

// flowNamed returns the button that starts the named flow, or nil if the service does not offer it.
func (w *Web) flowNamed(name string, args ...string) *button {
	for _, o := range w.config.Flows {
		if o.Name() == name {
			return new(w.buttonFor(o.Actions[0].For(args...)))
		}
	}
	return nil
}
