package space

import (
	"context"
	"errors"

	"coffer/app/op"
	"coffer/internal/action"
	"coffer/internal/ask"
	"coffer/machine"
)

// Offers returns the flows that free space, which the web UI offers as buttons.
func Offers(configFile string) []ask.Offer {
	return []ask.Offer{
		{
			Actions: []action.Action{action.MakeRoom},
			Button:  "Make room",
			Flow:    op.MachineFlow(configFile, makeRoomFlow),
		},
		{
			Actions: []action.Action{action.Purge},
			Button:  "Remove from all backups",
			ForArg:  func(path string) ask.Flow { return purgeFlow(configFile, path) },
		},
		{
			Actions: []action.Action{action.ConfirmKeep},
			Button:  "Keep fewer old versions",
			Flow:    op.MachineFlow(configFile, confirmKeepFlow),
		},
	}
}

func confirmKeepFlow(ctx context.Context, s *op.Session, m *machine.Machine) error {
	err := ConfirmKeep(ctx, s, m, false)
	if errors.Is(err, op.ErrDeclined) {
		s.Done("Your old versions are kept.")
		return nil
	}
	return err
}

// purgeFlow returns the interactive flow that removes path from all snapshots.
func purgeFlow(configFile, path string) ask.Flow {
	return op.MachineFlow(configFile, func(ctx context.Context, s *op.Session, m *machine.Machine) error {
		err := Purge(ctx, s, m, path, PurgeOptions{})
		if errors.Is(err, op.ErrDeclined) {
			s.Done("Nothing was deleted.")
			return nil
		}
		return err
	})
}

func makeRoomFlow(ctx context.Context, s *op.Session, m *machine.Machine) error {
	_, err := MakeRoom(ctx, s, m, "")
	return err
}
