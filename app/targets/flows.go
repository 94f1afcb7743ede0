package targets

import (
	"context"

	"coffer/app/op"
	"coffer/internal/action"
	"coffer/internal/ask"
	"coffer/machine"
)

// Offers returns the flows that add, change and check targets, which the web UI offers as buttons.
func Offers(configFile string) []ask.Offer {
	return []ask.Offer{
		{
			Actions: []action.Action{action.AddTarget},
			Button:  "Add a disk or place",
			Flow:    op.MachineFlow(configFile, addFlow),
		},
		{
			Actions: []action.Action{action.MoveTarget},
			Button:  "Move to a new disk",
			Flow:    op.MachineFlow(configFile, moveFlow),
		},
		{
			Actions: []action.Action{action.RemoveTarget},
			Button:  "Stop using it",
			ForArg:  func(name string) ask.Flow { return removeFlow(configFile, name) },
		},
		{
			Actions: []action.Action{action.EditTarget},
			Button:  "Enter a new access key",
			Flow:    op.MachineFlow(configFile, editFlow),
		},
		{
			Actions: []action.Action{action.Check, action.CheckQuickly, action.Repair},
			Button:  "Check or repair",
			Flow:    op.MachineFlow(configFile, checkFlow),
		},
	}
}

// checkFlow asks which kind of check to run, then checks or repairs all targets. Unlike the CLI, it offers no way to
// abandon damaged files or accept missing snapshots.
func checkFlow(ctx context.Context, s *op.Session, m *machine.Machine) error {
	chosen, err := s.Pick(ctx, "Check your backups", "Connect all your backup disks first.",
		ask.Choice{Value: "quick", Name: "Quick check", Detail: "Makes sure that nothing is missing.", Icon: "search"},
		ask.Choice{Value: "full", Name: "Full check", Detail: "Reads all data, which can take hours.", Icon: "shield"},
		ask.Choice{Value: "repair", Name: "Full check and repair", Detail: "Also fixes damage where possible.", Icon: "restore"})
	if err != nil {
		return err
	}

	_, err = Check(ctx, s, m, CheckOptions{Quick: chosen == "quick", Repair: chosen == "repair", brief: true})
	cause, _ := op.Explain(err)
	switch {
	case err == nil && chosen == "quick":
		return s.ReportOutcome("Nothing is missing from your backups.", "", nil)
	case err == nil:
		return s.ReportOutcome("Your backups are intact.", "", nil)
	case cause == op.Damaged:
		s.Tell(ask.Partial, "Some backups are damaged.", nil)
	case cause == op.Incomplete:
		s.Tell(ask.Partial, "Not everything could be checked.", nil)
	}
	return err
}

// addFlow is the web UI's equivalent of "coffer target add": it prompts for a target and adds it.
func addFlow(ctx context.Context, s *op.Session, m *machine.Machine) error {
	return Add(ctx, s, m, AddOptions{})
}

// editFlow is the web UI's equivalent of "coffer target edit": it prompts for a bucket's new access key.
func editFlow(ctx context.Context, s *op.Session, m *machine.Machine) error {
	return Edit(ctx, s, m, "")
}

// removeFlow is "target remove" with a confirmation.
func removeFlow(configFile, name string) ask.Flow {
	return op.MachineFlow(configFile, func(ctx context.Context, s *op.Session, m *machine.Machine) error {
		const alwaysAsk = true
		return removeTarget(ctx, s, m, name, alwaysAsk)
	})
}

func moveFlow(ctx context.Context, s *op.Session, m *machine.Machine) error {
	return Move(ctx, s, m, MoveOptions{})
}
