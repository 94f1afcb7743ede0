package keys

import (
	"context"

	"coffer/app/op"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/machine"
)

// cardOrPassword is the [ask.Offer.Secret] of the vault flows.
const cardOrPassword = "Your card or a new password"

// PasswordReminderFlow is the ID of the flow to offer while [machine.Machine.PasswordCheckDue] is true.
const PasswordReminderFlow = "password reminder"

// Offers returns the flows for the recovery sheet, the password, the vault and the key, which the web UI offers as buttons.
func Offers(configFile string) []ask.Offer {
	return []ask.Offer{
		{
			Actions: []action.Action{action.PrintSheet},
			Button:  "Print a recovery sheet",
			Flow:    op.Flow(configFile, printSheetFlow),
		},
		{
			Actions: []action.Action{action.TrySheet},
			Button:  "Check my recovery sheet",
			Flow:    op.Flow(configFile, trySheetFlow),
		},
		{
			Actions: []action.Action{action.SetPassword},
			Button:  "Set a password",
			Flow:    op.MachineFlow(configFile, setPasswordFlow),
			Secret:  cardOrPassword,
		},
		{
			ID:      "password try",
			Actions: []action.Action{action.TryPassword},
			Button:  "Test my password",
			Flow:    op.MachineFlow(configFile, tryPasswordFlow),
		},
		{
			ID:      "password card",
			Actions: []action.Action{action.PrintCard},
			Button:  "Print or save my card",
			Flow:    op.MachineFlow(configFile, printCardFlow),
			Secret:  cardOrPassword,
		},
		{
			ID:      "password new card",
			Actions: []action.Action{action.ReplaceCard},
			Button:  "Make a new card",
			Flow:    op.MachineFlow(configFile, newCardFlow),
			Secret:  cardOrPassword,
		},
		{
			ID:      PasswordReminderFlow,
			Actions: []action.Action{action.TryPassword},
			Button:  "Check that I remember it",
			Flow:    op.Flow(configFile, passwordReminderFlow),
		},
		{
			Actions: []action.Action{action.JoinVault},
			Button:  "Enter an invitation",
			Flow:    op.Flow(configFile, joinFlow),
			Secret:  cardOrPassword,
		},
		{
			Actions: []action.Action{action.InviteFriend},
			Button:  "Invite someone",
			Flow:    op.Flow(configFile, inviteFlow),
			Secret:  "An invitation",
			Remedy:  advice.Do("If that was not you, take it back", action.RemoveFriend),
		},
		{
			Actions: []action.Action{action.MakeHeirSheets, action.TryHeirSheet, action.PrintHeirSheet,
				action.ReplaceHeirSheets},
			Button: "Sheets for your family",
			Flow:   op.MachineFlow(configFile, heirsFlow),
			Secret: "A sheet for your family",
		},
		{
			Actions: []action.Action{action.ReplaceKey},
			Button:  "Replace the key",
			Flow:    op.MachineFlow(configFile, replaceFlow),
			Secret:  "A new key",
		},
	}
}

func printSheetFlow(ctx context.Context, s *op.Session) error {
	m, err := s.Open()
	if err != nil {
		return err
	}
	return PrintSheet(ctx, s, m)
}

func trySheetFlow(ctx context.Context, s *op.Session) error {
	m, err := s.Open()
	if err != nil {
		return err
	}
	return TryPaperKey(ctx, s, m, "")
}

func setPasswordFlow(ctx context.Context, s *op.Session, m *machine.Machine) error {
	return new(PasswordDialog).setNewPassword(ctx, s, m)
}

func tryPasswordFlow(ctx context.Context, s *op.Session, m *machine.Machine) error {
	const file = ""
	return TryPassword(ctx, s, m, file)
}

func printCardFlow(ctx context.Context, s *op.Session, m *machine.Machine) error {
	return issueCard(ctx, s, m, sameCard)
}

func replaceFlow(ctx context.Context, s *op.Session, m *machine.Machine) error {
	result, err := Replace(ctx, s, m, ReplaceOptions{})
	if result == nil && err == nil {
		s.Done("You keep your current key.")
	}
	return err
}
