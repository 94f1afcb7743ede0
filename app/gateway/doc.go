// Package gateway manages the S3 endpoint: it turns the endpoint on and off, creates buckets and access keys, and moves
// the objects to another target or key.
//
// Only the service may open the endpoint's objects, so these operations change the settings, and ask the service for
// the rest. The endpoint itself is in daemon/service/endpoint and proxy.
package gateway
