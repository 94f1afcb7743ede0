package gateway

import (
	"context"
	"errors"
	"fmt"

	"coffer/app/op"
	"coffer/backup/report"
	"coffer/daemon/service"
	"coffer/daemon/service/endpoint"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/errhint"
	"coffer/machine"
)

// OfferTakeover asks the user of a recovered machine whether its S3 gateway should replace that of the old one. Unless
// mayPrompt is set, it only suggests the command, because people also recover to practise while the old gateway is in use.
func OfferTakeover(ctx context.Context, s *op.Session, m *machine.Machine, mayPrompt bool) (err error) {
	if m.Settings.S3.Listen == "" || mayServe(ctx, m) {
		return nil
	}

	later := advice.Do("To take over the S3 gateway, which stops the old one", action.EnableEndpoint.KeepSudo())
	wanted := false
	if mayPrompt && ctx.Err() == nil {
		wanted, err = s.Confirm(ctx, "Take it over", "Do it later", "Take over the S3 gateway?\n"+
			"This computer then serves its objects, with the same access keys. If the old computer still runs, its gateway stops.")
	}
	if !wanted {
		s.Suggest(later)
		return err
	}

	if err := replaceOldGateway(ctx, s, m); err != nil {
		err = errhint.Advise(fmt.Errorf("the S3 gateway is not back: %w", err), machine.HintOf(err).Or(later))
		return errors.Join(s.ReportGaps([]report.Gap{op.GapFromError(report.Failed, err)}), ctx.Err())
	}
	return nil
}

// mayServe reports whether the gateway's target confirms that no other machine owns the objects.
func mayServe(ctx context.Context, m *machine.Machine) bool {
	ctx, cancel := context.WithTimeout(ctx, op.ServiceTimeout)
	defer cancel()
	t, err := m.EndpointTarget()
	return err == nil && endpoint.CheckOwner(ctx, t) == nil
}

// replaceOldGateway stops the other gateway and tests this one. Unlike [Verify], it does not wait for a rebuild of the index,
// which would delay the rest of the recovery.
func replaceOldGateway(ctx context.Context, s *op.Session, m *machine.Machine) error {
	s.ShowStatus("Taking over the S3 gateway")
	const takeOver = true
	if err := Prepare(ctx, s, m, "", takeOver); err != nil {
		return err
	}
	if err := s.ReloadService(ctx, m.Settings); err != nil {
		return err
	}

	url := endpoint.ClientURL(m.Settings.S3)
	client := service.NewClient(m.Settings.Control)
	err := client.TestEndpoint(ctx)
	if errors.Is(err, service.ErrNotRunning) {
		s.Say("The S3 gateway will listen at %s once the service runs.", url)
		return nil
	}
	if err != nil {
		return err
	}

	rebuild, err := rebuildOf(ctx, client)
	switch {
	case err != nil:
		return err
	case rebuild != nil:
		s.Suggest(advice.Do("The S3 gateway will answer at "+url+" once it has rebuilt its index. To see its progress", action.ShowStatus))
	default:
		s.Say("The S3 gateway is back, at %s.", url)
	}
	return nil
}
