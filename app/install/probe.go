package install

import (
	"context"

	"coffer/app/op"
	"coffer/daemon/service"
	"coffer/internal/action"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/serve"
)

// ProbeContainer is the health check of the container image. It returns nil if the S3 gateway is ready, or if there is no
// gateway and the service answers. Failing backups do not count, because they keep no client from using the container.
func ProbeContainer(ctx context.Context, s *op.Session) error {
	settings, err := config.Load(s.ConfigFile)
	if err != nil {
		return err
	}

	if settings.S3.Listen == "" {
		_, err = service.NewClient(settings.Control).Status(ctx)
		return err
	}
	if err := serve.Probe(ctx, settings.S3.Listen, settings.S3.TLSCert != ""); err != nil {
		return errhint.Do(err, "To see why", action.ShowStatus)
	}
	return nil
}
