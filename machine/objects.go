package machine

import (
	"context"

	"coffer/internal/config"
	"coffer/seal"
)

// This file defines what other packages need to know about the S3 gateway, which is run by package daemon/service/endpoint.

// EndpointObjects gives the regular checks access to the objects of the S3 gateway.
type EndpointObjects interface {
	// Size returns the bytes that the objects occupy on a target, or 0 if the gateway does not use it.
	Size(ctx context.Context, target string) (int64, error)

	// Read verifies the objects at a target whose random number is selected.
	Read(ctx context.Context, target string, selects func(number uint32) bool) (ObjectCheckResult, error)
}

// ObjectCheckResult is the result of [EndpointObjects.Read].
type ObjectCheckResult struct {
	Versions, Bytes int64
	Intact          bool // nothing is known to be lost or foreign, also outside of the selection
}

// ObjectLocation identifies the target that stores the S3 gateway's objects and the key that encrypts them.
type ObjectLocation struct {
	Target     seal.ID `json:"target"`
	Repository seal.ID `json:"repository"` // of the key at this target
}

// SetEndpointTarget writes the target of the S3 gateway to the settings file.
func (m *Machine) SetEndpointTarget(name string) error {
	return config.Edit(m.File, func(cfg *config.Settings) { cfg.S3.Target = name })
}
