package op_test

import (
	"context"
	"testing"

	"coffer/app/apptest"
	"coffer/app/op"
	"coffer/machine"
	"coffer/test/testfiles"
)

// Flows run in the service, so a disk that stayed held would never be safe to remove again.
func TestFlowReleasesItsDisks(t *testing.T) {
	c, _, _ := apptest.SetUp(t)
	var use machine.DiskUse
	c.Run(nil, nil, func(ctx context.Context, s *op.Session) error {
		m, err := s.Open()
		testfiles.Must(t, err)
		target := m.Targets()[0]
		target.Disk = "1234-ABCD"
		use = target.DiskUse()

		_, err = target.BeginUse(ctx)
		if held, _ := use.Held(); !held {
			t.Error("the disk is not held during the flow")
		}
		return err
	})
	if held, _ := use.Held(); held {
		t.Error("the disk is still held after the flow")
	}
}
