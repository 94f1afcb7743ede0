package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/machine/checkup"
	"coffer/machine/setup"
	"coffer/upstream"
)

// chooseTarget returns the target at place. If place is "", it asks for one, unless yes is set. need is the size of the
// files to back up.
func (a *app) chooseTarget(ctx context.Context, place string, yes bool, need int64) (config.Target, error) {
	if place != "" {
		t, err := a.newTarget(ctx, place)
		if err != nil {
			return t, err
		}
		return t, machine.RefuseCloudFolder(t)
	}
	if yes || !a.interactive() {
		return config.Target{}, hint(usagef("where should the backups go?"), "coffer setup --target PLACE, or coffer target add PLACE")
	}
	for {
		t, err := a.askTarget(ctx, "Where to?", need)
		if err != nil {
			return t, err
		}
		if err := machine.RefuseCloudFolder(t); err != nil {
			a.printError(err)
			continue
		}
		if t.URL == "" || isBucket(t) {
			return t, nil
		}

		// Try a server now, before the user writes down a paper key.
		if err = machine.TryAccessKeys(ctx, t, "", ""); err == nil || ctx.Err() != nil {
			return t, err
		}
		a.printError(hint(err, cmp.Or(upstream.Hint(err), "Check the address. For a cloud drive, first type: rclone config")))
	}
}

// targetAt makes the settings of a target. place is a folder or an address.
func targetAt(place string) (config.Target, error) {
	path := place
	if !strings.Contains(place, ":") {
		path = absolute(place)
	}
	t, err := setup.NewTarget(path)
	if errors.Is(err, setup.ErrMissing) && !filepath.IsAbs(place) && strings.Index(place, ".") > 0 { // HOST/BUCKET
		err = hint(err, upstream.Hint(err)+"\nAn address begins with https:// or sftp://.")
	}
	return t, err
}

func isBucket(t config.Target) bool {
	at, _ := t.Location()
	return at.Kind == config.KindS3
}

// newTarget makes the settings of a target, and tests a bucket's access key.
func (a *app) newTarget(ctx context.Context, place string) (config.Target, error) {
	t, err := targetAt(place)
	access, secret := os.Getenv("AWS_ACCESS_KEY_ID"), os.Getenv("AWS_SECRET_ACCESS_KEY")
	if err == nil && isBucket(t) && access != "" && os.Getenv("AWS_SESSION_TOKEN") == "" {
		err = a.testKeys(ctx, &t, access, secret)
	}
	return t, err
}

// otherPlaces follow the disks in the list of places.
var otherPlaces = []struct{ name, prompt, example string }{
	{"a bucket (S3)", "Address", "https://s3.example.org/anna-backups"},
	{"an SSH server or NAS", "Address", "sftp://anna@nas.example.org/backups"},
	{"a cloud drive (rclone)", "Address", "rclone:drive:backups"},
	{"a folder", "Folder", filepath.FromSlash("/mnt/backups")},
}

// askTarget lets the user choose a place. It marks disks with less than need bytes as too small. An empty answer to a
// later question leads back to the list.
func (a *app) askTarget(ctx context.Context, question string, need int64) (t config.Target, err error) {
	for t.Name == "" && err == nil {
		if t, err = a.askPlace(ctx, question, need); err != nil || !isBucket(t) {
			continue
		}
		if err = a.askKeys(ctx, &t); errors.Is(err, errNoKey) {
			t, err = config.Target{}, nil
		}
	}
	return t, err
}

// askPlace shows the list of places once. It returns no target if the user wants to see the list again.
func (a *app) askPlace(ctx context.Context, question string, need int64) (t config.Target, err error) {
	disks, err := setup.Disks(ctx)
	if err != nil {
		return t, err
	}
	var choices []string
	for _, d := range disks {
		room := d.Room()
		if d.Free < need {
			room += ", too small"
		}
		choices = append(choices, fmt.Sprintf("%-10s  disk  %s", d.Label, room))
	}
	for _, p := range otherPlaces {
		choices = append(choices, p.name)
	}
	place := func(typed string) (err error) {
		if t = (config.Target{}); typed != "" {
			t, err = targetAt(typed)
		}
		return err
	}
	n, err := a.chooseOr(ctx, question, place, choices...)
	switch {
	case err != nil || n < 0:
		return t, err
	case n < len(disks):
		return setup.NewDiskTarget(ctx, disks[n].UUID)
	}
	other := otherPlaces[n-len(disks)]
	a.note("For example %s. An empty line goes back.", other.example)
	err = a.askUntil(ctx, other.prompt+": ", func(typed string) error {
		if _, err := config.ParseURL(typed); err != nil && typed != "" && other.prompt == "Address" {
			return hint(err, "An address looks like "+other.example+".")
		}
		return place(typed)
	})
	return t, err
}

var errNoKey = hint(usagef("missing access key"), "Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.")

// askKeys asks for the access key of the bucket t until it works. After an empty answer, it returns errNoKey.
func (a *app) askKeys(ctx context.Context, t *config.Target) error {
	for a.interactive() {
		access, err := a.ask(ctx, "Access key: ")
		secret := ""
		if err == nil && access != "" {
			secret, err = a.askSecret(ctx, "Secret key: ")
		}
		if err != nil {
			return err
		}
		if secret == "" {
			break
		}
		if err = a.testKeys(ctx, t, access, secret); err == nil || ctx.Err() != nil {
			return err
		}
		a.printError(err)
		a.note("  An empty line goes back.")
	}
	return errNoKey
}

func (a *app) testKeys(ctx context.Context, t *config.Target, access, secret string) error {
	var err error
	if a.visiting {
		t.Keys = &config.AccessKeys{Access: access, Secret: secret}
		_, err = setup.Look(ctx, *t)
	} else {
		err = machine.UseAccessKeys(ctx, a.configFile, t, access, secret)
	}
	if errors.Is(err, upstream.ErrDenied) {
		return hint(upstream.ErrDenied, "Check the access key and the secret key.")
	}
	if err != nil {
		return hint(fmt.Errorf("coffer cannot use %s: %w", t.URL, err), "Check the address and the access key.")
	}
	if !a.visiting {
		a.printText("coffer can write, read and delete there.")
	}
	return nil
}

// welcome warns if a new target is on a risky disk, or has less than need bytes free. Then it offers to copy the
// restore programs there, if any computer can read its disk.
func (a *app) welcome(ctx context.Context, t *machine.Target, need int64, programs bool) (err error) {
	a.warn(checkup.DiskRisk(t))
	if free, err := t.Bucket().Free(ctx); err == nil && free < need { // no error, because compression may be enough
		a.note("! %q has %s free, but your files have %s, so they may not fit.", t.Name, human.Size(free), human.Size(need))
		a.note("  Leave files out with coffer skip, or add a larger target with coffer target add.")
	}
	if !t.TakesPrograms() {
		return nil
	}
	if !programs && a.interactive() {
		programs, err = a.yes(ctx, fmt.Sprintf("Put restore programs on %q, so that any computer can restore your files?", t.Name))
	}
	if err != nil || !programs {
		return err
	}
	if err := t.AddPrograms(); err != nil {
		a.note("! The restore programs are not on %q: %v", t.Name, err) // the backups do not need them
		return nil
	}
	a.done("With the key, %q restores your files on any computer: see \"READ ME.txt\" there.", t.Name)
	return nil
}
