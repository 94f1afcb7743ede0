// Package gateway manages the S3 gateway: it turns the gateway on and off, creates buckets and access keys, and moves
// the objects to another target or key.
//
// Only the service may open the gateway's objects, so these operations change the settings, and ask the service for
// the rest. The gateway itself is in daemon/service/endpoint and proxy.
package gateway
