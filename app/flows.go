package app

import (
	"context"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
)

// cardOrPassword is the [ask.Offer.Secret] of the vault flows.
const cardOrPassword = "Your card or a new password"

// PasswordReminderFlow is the ID of the flow to offer while [machine.Machine.PasswordCheckDue] is true.
const PasswordReminderFlow = "password reminder"

// Offers returns the interactive operations (flows) that the service's web UI offers as buttons. They run inside the
// service process, so none of them starts the service.
func Offers(configFile string) []ask.Offer {
	return []ask.Offer{
		{
			Actions: []action.Action{action.AddTarget},
			Button:  "Add a disk or place",
			Flow:    Flow(configFile, (*App).targetAddFlow),
		},
		{
			Actions: []action.Action{action.MoveTarget},
			Button:  "Move to a new disk",
			Flow:    Flow(configFile, (*App).targetMoveFlow),
		},
		{
			Actions: []action.Action{action.RemoveTarget},
			Button:  "Stop using it",
			ForArg:  func(name string) ask.Flow { return targetRemoveFlow(configFile, name) },
		},
		{
			Actions: []action.Action{action.EditTarget},
			Button:  "Enter a new access key",
			Flow:    Flow(configFile, (*App).targetEditFlow),
		},
		{
			Actions: []action.Action{action.PrintSheet},
			Button:  "Print a recovery sheet",
			Flow:    Flow(configFile, (*App).keyPrintFlow),
		},
		{
			Actions: []action.Action{action.TrySheet},
			Button:  "Check my recovery sheet",
			Flow:    Flow(configFile, (*App).keyTryFlow),
		},
		{
			Actions: []action.Action{action.SetPassword, action.TryPassword, action.PrintCard, action.ReplaceCard},
			Button:  "Set or check a password",
			Flow:    Flow(configFile, (*App).passwordFlow),
			Secret:  cardOrPassword,
		},
		{
			ID:      PasswordReminderFlow,
			Actions: []action.Action{action.TryPassword},
			Button:  "Check that I remember it",
			Flow:    Flow(configFile, (*App).passwordReminderFlow),
		},
		{
			Actions: []action.Action{action.JoinVault},
			Button:  "Enter an invitation",
			Flow:    Flow(configFile, (*App).joinFlow),
			Secret:  cardOrPassword,
		},
		{
			Actions: []action.Action{action.InviteFriend},
			Button:  "Invite someone",
			Flow:    Flow(configFile, (*App).inviteFlow),
			Secret:  "An invitation",
			Remedy:  advice.Do("If that was not you, take it back", action.RemoveFriend),
		},
		{
			Actions: []action.Action{action.MakeHeirSheets, action.TryHeirSheet, action.PrintHeirSheet,
				action.ReplaceHeirSheets},
			Button: "Sheets for your family",
			Flow:   Flow(configFile, (*App).heirsFlow),
			Secret: "A sheet for your family",
		},
		{
			Actions: []action.Action{action.EnterNewKey},
			Button:  "Continue with the new key",
			Flow:    Flow(configFile, (*App).enterKeyFlow),
		},
		{
			Actions: []action.Action{action.ReplaceKey},
			Button:  "Replace the key",
			Flow:    Flow(configFile, (*App).keyReplaceFlow),
			Secret:  "A new key",
		},
		{
			Actions: []action.Action{action.Check, action.CheckQuickly, action.Repair},
			Button:  "Check or repair",
			Flow:    Flow(configFile, (*App).checkFlow),
		},
		{
			Actions: []action.Action{action.MakeRoom},
			Button:  "Make room",
			Flow:    Flow(configFile, (*App).makeRoomFlow),
		},
		{
			ID:      "give up disk",
			Actions: []action.Action{action.DismissMissingDisk},
			Button:  "Give up the disk",
			ForArg:  func(path string) ask.Flow { return giveUpDiskFlow(configFile, path) },
		},
		{
			ID:      "fill unrestored",
			Actions: []action.Action{action.RestoreUnrestored},
			Button:  "Get the missing files",
			ForArg:  func(path string) ask.Flow { return fillUnrestoredFlow(configFile, path) },
		},
		{
			ID:      "ignore unrestored",
			Actions: []action.Action{action.DismissUnrestored},
			Button:  "Ignore that backup",
			ForArg:  func(path string) ask.Flow { return ignoreUnrestoredFlow(configFile, path) },
		},
		{
			ID:      "keep both",
			Actions: []action.Action{action.DismissBothInUse},
			Button:  "Keep using both",
			Flow:    dismissFlow(configFile, (*App).KeepBothMachines),
		},
		{
			Actions: []action.Action{action.Purge},
			Button:  "Remove from all backups",
			ForArg:  func(path string) ask.Flow { return purgeFlow(configFile, path) },
		},
	}
}

func (a *App) keyPrintFlow(ctx context.Context) error {
	m, err := a.Open()
	if err != nil {
		return err
	}
	return a.PrintSheet(ctx, m)
}

func (a *App) keyTryFlow(ctx context.Context) error {
	m, err := a.Open()
	if err != nil {
		return err
	}
	return a.TryKey(ctx, m, "")
}

func (a *App) keyReplaceFlow(ctx context.Context) error {
	m, err := a.OpenToWrite()
	if err != nil {
		return err
	}

	result, err := a.ReplaceKey(ctx, m, ReplaceKeyOptions{})
	if result == nil && err == nil {
		a.Done("You keep your current key.")
	}
	return err
}

// checkFlow asks which kind of check to run, then checks or repairs all targets. Unlike the CLI, it offers no way to
// abandon damaged files or accept missing snapshots.
func (a *App) checkFlow(ctx context.Context) error {
	m, err := a.OpenToWrite()
	if err != nil {
		return err
	}

	chosen, err := a.pick(ctx, "Check your backups", "Connect all your backup disks first.",
		ask.Choice{Value: "quick", Name: "Quick check", Detail: "Makes sure that nothing is missing.", Icon: "search"},
		ask.Choice{Value: "full", Name: "Full check", Detail: "Reads all data, which can take hours.", Icon: "shield"},
		ask.Choice{Value: "repair", Name: "Full check and repair", Detail: "Also fixes damage where possible.", Icon: "restore"})
	if err != nil {
		return err
	}

	_, err = a.Check(ctx, m, CheckOptions{Quick: chosen == "quick", Repair: chosen == "repair", brief: true})
	cause, _ := Explain(err)
	switch {
	case err == nil && chosen == "quick":
		return a.reportOutcome("Nothing is missing from your backups.", "", nil)
	case err == nil:
		return a.reportOutcome("Your backups are intact.", "", nil)
	case cause == Damaged:
		a.tell(ask.Partial, "Some backups are damaged.", nil)
	case cause == Incomplete:
		a.tell(ask.Partial, "Not everything could be checked.", nil)
	}
	return err
}

// enterKeyFlow lets the user enter a new backup key in the web UI. It fails unless the machine is already set up.
// Otherwise [App.Recover] would run a full recovery and replace the running service.
func (a *App) enterKeyFlow(ctx context.Context) error {
	if _, err := a.Open(); err != nil {
		return err
	}
	_, err := a.Recover(ctx, RecoverOptions{})
	return err
}
