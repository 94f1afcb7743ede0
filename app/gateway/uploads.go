package gateway

import (
	"context"
	"fmt"
	"time"

	"coffer/app/op"
	"coffer/daemon"
	"coffer/daemon/service"
	"coffer/daemon/service/endpoint"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/human"
	"coffer/machine"
)

// abandonedAfter is the time without a new part after which an unfinished upload counts as abandoned.
const abandonedAfter = time.Hour

// CountAbandonedUploads returns the amount of uploads that [AbortUploads] would abort without the option all.
func CountAbandonedUploads(ctx context.Context, m *machine.Machine) (daemon.Amount, error) {
	q := endpoint.AbortRequest{MinIdle: abandonedAfter, DryRun: true}
	return service.NewClient(m.Settings.Control).AbortUploads(ctx, q)
}

// AbortUploads frees the space of the multipart uploads that S3 clients have abandoned. With all, it also aborts those that
// may still be running. Objects are not affected.
func AbortUploads(ctx context.Context, s *op.Session, m *machine.Machine, all bool) error {
	q := endpoint.AbortRequest{MinIdle: abandonedAfter}
	if all {
		q.MinIdle = 0
	}

	client := service.NewClient(m.Settings.Control)
	aborted, err := client.AbortUploads(ctx, q)
	if err != nil {
		return fmt.Errorf("aborting unfinished uploads: %w", err)
	}
	left, err := client.AbortUploads(ctx, endpoint.AbortRequest{DryRun: true})
	if err != nil {
		return fmt.Errorf("counting the remaining uploads: %w", err)
	}

	if aborted.Count == 0 {
		s.Say("No upload has been abandoned.")
	} else {
		s.Done("Aborted %s, which frees %s.", human.Count(aborted.Count, "unfinished upload"), human.Size(aborted.Bytes))
	}
	if left.Count > 0 && !all {
		s.Suggest(advice.Do(fmt.Sprintf("To also abort what was active in the last hour (%s)", left.Describe("upload")),
			action.AbortAllUploads))
	}
	return nil
}
