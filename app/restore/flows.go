package restore

import (
	"context"
	"slices"

	"coffer/app/op"
	"coffer/internal/action"
	"coffer/internal/ask"
	"coffer/machine"
	"coffer/machine/catalog"
)

// Offers returns the flows that restore files without the file browser, which the web UI offers as buttons.
func Offers(configFile string) []ask.Offer {
	return []ask.Offer{
		{
			ID:      "fill unrestored",
			Actions: []action.Action{action.RestoreUnrestored},
			Button:  "Get the missing files",
			ForArg:  func(path string) ask.Flow { return fillUnrestoredFlow(configFile, path) },
		},
	}
}

// fillUnrestored restores the missing files of path from the backup of a previous machine that the status reports.
func fillUnrestored(ctx context.Context, s *op.Session, m *machine.Machine, path string) error {
	all, err := catalog.FindUnrestored(ctx, m)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(all, func(u catalog.Unrestored) bool { return u.Path == op.Absolute(path) && !u.StillRunning })
	if i < 0 {
		s.Say("No backup of a previous computer is waiting to be restored.")
		return nil
	}

	q := Request{Paths: []string{path}, From: catalog.Query{UntilID: all[i].FillSource().ID}}
	q.Options.Missing = true
	_, err = Run(ctx, s, m, q)
	return err
}

func fillUnrestoredFlow(configFile, path string) ask.Flow {
	return op.MachineFlow(configFile, func(ctx context.Context, s *op.Session, m *machine.Machine) error {
		return fillUnrestored(ctx, s, m, path)
	})
}
