package space

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"coffer/app/gateway"
	"coffer/app/op"
	"coffer/daemon"
	"coffer/daemon/service"
	"coffer/machine"
	"coffer/machine/room"
)

// surveyGateway returns the state of the S3 gateway if it stores its objects on t, and adds the choices that abort its
// unfinished uploads to survey. If the gateway cannot be measured, it warns and returns nil.
func surveyGateway(ctx context.Context, s *op.Session, t *machine.Target, survey *room.Analysis) *daemon.EndpointHealth {
	settings := t.Machine.Settings
	if settings.S3.Listen == "" || settings.S3.Target != t.Name {
		return nil
	}

	status, err := service.NewClient(settings.Control).Status(ctx)
	health := status.EndpointHealth
	if err == nil && (health == nil || !health.Counted) {
		err = errors.New("it is not ready")
	}
	var abandoned daemon.Amount
	if err == nil {
		abandoned, err = gateway.CountAbandonedUploads(ctx, t.Machine)
	}
	if err != nil {
		s.Warn("The objects and unfinished uploads of the S3 gateway are not counted: %v.", err)
		return nil
	}
	if t.StagesUploads() {
		return health
	}

	offer := func(at int, kind room.Kind, bytes int64) {
		survey.Choices = slices.Insert(survey.Choices, at, room.Choice{Kind: kind, Bytes: bytes, NotEnough: bytes < survey.Shortfall})
	}
	if all := health.Total().Uploads; all.Bytes > abandoned.Bytes {
		afterMove := 1 + slices.IndexFunc(survey.Choices, func(c room.Choice) bool { return c.Kind == room.Move })
		offer(afterMove, room.AllUploads, all.Bytes)
	}
	if abandoned.Bytes > 0 {
		offer(0, room.AbandonedUploads, abandoned.Bytes)
	}
	return health
}

// abortForRoom carries out a choice of the kind [room.AbandonedUploads] or [room.AllUploads].
func abortForRoom(ctx context.Context, s *op.Session, t *machine.Target, c room.Choice) error {
	all := c.Kind == room.AllUploads
	if all {
		d := describeChoice(t, c)
		sure, err := s.ConfirmRisky(ctx, "Abort them", "Keep them", fmt.Sprintf("%s?\n%s", d.Text, d.Warning))
		if err != nil {
			return err
		}
		if !sure {
			return op.ErrDeclined
		}
	}

	if err := gateway.AbortUploads(ctx, s, t.Machine, all); err != nil {
		return err
	}
	return afterFreeingSpace(ctx, s, t)
}
