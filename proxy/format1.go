package proxy

import (
	"context"
	"errors"

	"coffer/proxy/objects"
)

// ConvertFormat1 rewrites any objects of format 1 in the current format, and then opens the store, which refuses them.
func (e *Endpoint) ConvertFormat1(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(e.shutdownCtx, cancel)()

	keys, err := e.config.Keys.Keys()
	if err != nil {
		return err
	}
	conversion, err := objects.PlanConversion(ctx, objects.Config{
		Backend: e.config.Backend, Keys: keys, Dir: e.config.StateDir, Log: e.log, Epoch: e.config.Epoch,
	})
	if err != nil {
		return err
	}
	if conversion.IsEmpty() && !errors.Is(e.OpenError(), objects.ErrFormat1) {
		return nil
	}

	// The conversion takes the place of an attempt to open the store, whose listing could otherwise miss both files of a version.
	for ran := false; !ran; {
		_, err, _ = e.opening.Do("", func() (any, error) {
			ran = true
			return nil, e.convertAndOpen(ctx, conversion)
		})
	}
	if err != nil {
		return err
	}
	return e.WithStore(ctx, func(ctx context.Context, s *objects.Store) error { return s.Compare(ctx, nil) })
}

func (e *Endpoint) convertAndOpen(ctx context.Context, conversion *objects.Conversion) error {
	if err := conversion.Run(ctx); err != nil {
		return err
	}
	if !e.IsOpen() {
		if err := conversion.DiscardIndex(); err != nil {
			return err
		}
	}
	return e.openStore()
}
