package dismiss

import (
	"context"

	"coffer/app/op"
	"coffer/internal/action"
	"coffer/internal/ask"
	"coffer/machine"
)

// Offers returns the flows that end a warning, which the web UI offers as buttons.
func Offers(configFile string) []ask.Offer {
	return []ask.Offer{
		{
			ID:      "give up disk",
			Actions: []action.Action{action.DismissMissingDisk},
			Button:  "Give up the disk",
			ForArg:  func(path string) ask.Flow { return giveUpDiskFlow(configFile, path) },
		},
		{
			ID:      "ignore unrestored",
			Actions: []action.Action{action.DismissUnrestored},
			Button:  "Ignore that backup",
			ForArg:  func(path string) ask.Flow { return ignoreUnrestoredFlow(configFile, path) },
		},
		{
			ID:      "resume expiry",
			Actions: []action.Action{action.ResumeExpiry},
			Button:  "Resume the rules",
			ForArg:  func(bucket string) ask.Flow { return resumeExpiryFlow(configFile, bucket) },
		},
		{
			ID:      "keep both",
			Actions: []action.Action{action.DismissBothInUse},
			Button:  "Keep using both",
			Flow:    op.MachineFlow(configFile, bothInUseFlow),
		},
	}
}

func bothInUseFlow(ctx context.Context, s *op.Session, m *machine.Machine) error {
	_, err := BothInUse(ctx, s, m)
	return err
}

func giveUpDiskFlow(configFile, path string) ask.Flow {
	return op.MachineFlow(configFile, func(ctx context.Context, s *op.Session, m *machine.Machine) error {
		_, err := MissingDisk(ctx, s, m, path, false)
		return err
	})
}

func ignoreUnrestoredFlow(configFile, path string) ask.Flow {
	return op.MachineFlow(configFile, func(ctx context.Context, s *op.Session, m *machine.Machine) error {
		_, err := Unrestored(ctx, s, m, []string{path})
		return err
	})
}

func resumeExpiryFlow(configFile, bucket string) ask.Flow {
	return op.MachineFlow(configFile, func(ctx context.Context, s *op.Session, m *machine.Machine) error {
		return ExpiryHold(ctx, s, m, bucket)
	})
}
