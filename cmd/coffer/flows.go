package main

import (
	"context"
	"regexp"

	"coffer/internal/ask"
)

// cardOrPassword names the secrets of the flows for a vault, as in [ask.Offer.Secret].
const cardOrPassword = "Your card or a new password"

// flows returns the flows that the page of the service offers. They run inside the service, and none starts it.
func flows(configFile string) []ask.Offer {
	// name matches the name of a target as a shell word: a word that is no flag, or a text in single quotes.
	name := regexp.MustCompile(`^[^-]\S*$|^'[^']*'$`)
	return []ask.Offer{
		{
			Command:   "target add",
			Button:    "Add a disk or storage",
			Flow:      flowOf(configFile, (*app).targetAddFlow),
			Arguments: name,
		},
		{
			Command:   "target edit",
			Button:    "Enter a new access key",
			Flow:      flowOf(configFile, (*app).targetEditFlow),
			Arguments: name,
		},
		{
			Command: "key print",
			Button:  "Print a recovery sheet",
			Flow:    flowOf(configFile, (*app).keyPrintFlow),
		},
		{
			Command: "key try",
			Button:  "Check my recovery sheet",
			Flow:    flowOf(configFile, (*app).keyTryFlow),
		},
		{
			Command:   "password",
			Button:    "Password and card",
			Flow:      flowOf(configFile, (*app).passwordFlow),
			Arguments: regexp.MustCompile(`^--(try|card|new-card)$`),
			Secret:    cardOrPassword,
		},
		{
			Command: "friends join",
			Button:  "Enter an invitation",
			Flow:    flowOf(configFile, (*app).joinFlow),
			Secret:  cardOrPassword,
		},
		{
			Command:   "heirs",
			Button:    "Sheets for your family",
			Flow:      flowOf(configFile, (*app).heirsFlow),
			Arguments: regexp.MustCompile(`^(try|replace|print( [^-].*)?)$`),
			Secret:    "A sheet for your family",
		},
		{
			Command: "recover",
			Button:  "Go on with the new key",
			Flow:    flowOf(configFile, (*app).enterKeyFlow),
		},
	}
}

func (a *app) keyPrintFlow(ctx context.Context) error {
	m, err := a.open()
	if err != nil {
		return err
	}
	const output, show = "", false
	return a.keyPrint(ctx, m, output, show)
}

func (a *app) keyTryFlow(ctx context.Context) error {
	m, err := a.open()
	if err != nil {
		return err
	}
	return a.keyTry(ctx, m, "")
}

// enterKeyFlow is "recover" on a machine that is set up, where it only takes a new key. It fails without settings,
// because a full recovery would replace the service in which the flow runs.
func (a *app) enterKeyFlow(ctx context.Context) error {
	if _, err := a.open(); err != nil {
		return err
	}
	return a.recover(ctx, new(recoverFlags))
}
