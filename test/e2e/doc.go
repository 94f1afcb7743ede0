// Package e2e contains only tests. They build the programs and use them as a user would, with SoftHSM tokens, a MinIO
// server, S3 clients and systemd. Run them with -count=1, because the cache of go test does not notice changed
// programs.
package e2e
