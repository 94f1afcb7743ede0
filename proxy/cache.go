package proxy

import (
	"coffer/internal/serve"
	"coffer/proxy/internal/cache"
	"coffer/proxy/objects"
)

// cacheResult says where the content of a client's download came from. It is the value of a metric's label.
type cacheResult string

const (
	notCounted cacheResult = "" // the request is not a client's download, or there is no cache
	cacheHit   cacheResult = "hit"
	cacheMiss  cacheResult = "miss"
)

// cacheMode keeps backups, which read everything once, from displacing what clients use.
func (rq *request) cacheMode() cache.Mode {
	if serve.IsOwn(rq.Request) {
		return cache.Peek
	}
	return cache.Keep
}

// recordDownload notes whether a finished read has used the backend.
func (rq *request) recordDownload(content *objects.CachedReader) {
	rq.fromIndex = content.Hit()
	if _, limit := rq.store.CacheSize(); limit == 0 || rq.cacheMode() == cache.Peek {
		return
	}

	rq.cacheResult = cacheMiss
	if content.Hit() {
		rq.cacheResult = cacheHit
	}
}

// CacheSize returns [objects.Store.CacheSize], or zeros while the store is closed.
func (e *Endpoint) CacheSize() (used, limit int64) {
	e.ifOpen(func(s *objects.Store) { used, limit = s.CacheSize() })
	return used, limit
}
