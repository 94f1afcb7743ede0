package install

import (
	"context"
	"fmt"
	"slices"

	"coffer/app/op"
	"coffer/app/targets"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/disk"
	"coffer/internal/errhint"
	"coffer/internal/human"
)

// ConfirmEmpty sets up a container, or adds targets to it, after the user has confirmed that the given backup locations are
// meant to be empty. Confirmation is needed because an unmounted disk looks empty too. It is a one-time command because an
// environment variable would stay set and disable the check permanently.
func ConfirmEmpty(ctx context.Context, s *op.Session, c ContainerSettings, locations []string) error {
	for _, location := range locations {
		if !slices.Contains(c.locations, location) {
			return op.Usagef("%s does not contain %s", TargetsVariable, location)
		}
	}
	if err := checkAnyIsNew(s, locations); err != nil {
		return err
	}

	c.confirmed = locations
	if _, err := ApplyContainerSettings(ctx, s, &c); err != nil {
		return err
	}
	s.Say("Now start the container: docker compose up -d")
	return nil
}

// checkAnyIsNew returns an error if the volume has all locations as targets. A target that has lost its data is set up
// again only by a recovery, because the volume's state describes what is gone.
func checkAnyIsNew(s *op.Session, locations []string) error {
	if !disk.Exists(s.ConfigFile) {
		return nil
	}
	m, err := s.Open()
	if err != nil {
		return err
	}
	if slices.ContainsFunc(locations, func(location string) bool { return targets.At(m, location) == nil }) {
		return nil
	}
	return errhint.With(op.Usagef("this container is already set up with %s", human.And(locations)),
		"If a disk is lost, --empty needs an empty volume. Remove it first: docker compose down --volumes")
}

// checkEmpty returns an error unless the user has confirmed every empty target location with --empty. A location also
// looks empty when its disk is merely not mounted. The container would then serve an empty bucket, and write to the file
// system underneath the mount point.
func (c ContainerSettings) checkEmpty(empty []string) error {
	if !slices.ContainsFunc(empty, func(location string) bool { return !slices.Contains(c.confirmed, location) }) {
		return nil
	}
	confirm := action.FillContainer
	for _, location := range empty {
		confirm = confirm.With(action.Empty(location))
	}
	return errhint.Advise(fmt.Errorf("there are no backups at %s", human.And(empty)),
		advice.Say("Mount the disk and start the container again.").Do("If this is the first start, or the disk is lost or new", confirm))
}
