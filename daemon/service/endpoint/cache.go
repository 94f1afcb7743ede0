package endpoint

import (
	"os"

	"go.uber.org/zap"

	"coffer/internal/config"
	"coffer/proxy/objects"
)

// defaultCacheSize is the limit of the cache for a remote target, in bytes.
const defaultCacheSize = 1 << 30

// cacheSize returns the limit of the gateway's cache. By default, a target on a local disk gets none, because it is as fast.
func cacheSize(s3 config.S3, target config.Target) int64 {
	switch {
	case s3.CacheSize != nil:
		return int64(*s3.CacheSize)
	case target.URL != "", target.Disk == "" && config.OnShare(target.Path):
		return defaultCacheSize
	}
	return 0
}

// removeCache deletes the cache of a gateway that has been turned off, and has stopped.
func (runner *Runner) removeCache() {
	runner.mu.Lock()
	dir := runner.offStateDir
	runner.mu.Unlock()
	if dir == "" {
		return
	}
	if err := os.RemoveAll(objects.CachePath(dir)); err != nil {
		runner.log.Warn("removing the cache of the S3 gateway", zap.Error(err))
	}
}
