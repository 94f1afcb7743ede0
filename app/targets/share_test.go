package targets_test

import (
	"context"
	"testing"

	"coffer/app/apptest"
	"coffer/app/install"
	"coffer/app/op"
	"coffer/app/space"
	"coffer/daemon/service"
	"coffer/internal/disk"
	"coffer/internal/env"
	"coffer/machine"
	"coffer/test/need"
	"coffer/test/testfiles"
)

// system is what apptest simulates.
type system interface {
	service.Env
	disk.Env
}

// withShare is a system on which one folder is mounted over NFS.
type withShare struct {
	system
	dir string
}

func (s withShare) Shares() []disk.Share {
	return []disk.Share{{Path: s.dir, Kind: "nfs4", Source: "nas:/backups"}}
}

func TestShareOfTwoComputersFreesSpaceLater(t *testing.T) {
	need.Slow(t)
	share := t.TempDir()
	first, key := setUpAt(t, share)

	second := apptest.NewMachine(t)
	_, err := install.Recover(t.Context(), second.Unattended(), install.RecoverOptions{Yes: true, Target: share, PaperKey: key})
	testfiles.Must(t, err)
	second.SaveLetter("final")

	t.Setenv("HOME", first.Home)
	bare, _ := env.As[system]()
	env.Set(withShare{bare, share})
	said, err := first.RunUnattended(func(ctx context.Context, s *op.Session, m *machine.Machine) error {
		_, err := space.Forget(ctx, s, m, nil, space.ForgetOptions{FreeNow: true, Yes: true})
		return err
	})
	testfiles.Must(t, err)
	apptest.WantText(t, said, "frees space a day later")
}
