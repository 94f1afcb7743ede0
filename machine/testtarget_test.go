package machine

import (
	"errors"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"coffer/backup"
	"coffer/internal/config"
	"coffer/keyring"
	"coffer/seal"
	"coffer/test/testfiles"
	"coffer/upstream"
	"coffer/upstream/open"
)

// newTestTarget returns the target of a new machine, in an empty folder.
func newTestTarget(t *testing.T) *Target {
	backend, err := open.Lazy(open.Config{At: config.Location{Kind: config.KindFolder, Path: t.TempDir()}})
	testfiles.Must(t, errors.Join(err, backend.Create(t.Context())))
	key, id, dir := seal.NewKey(), seal.NewID(), t.TempDir()
	testfiles.Must(t, keyring.At(dir).Init(keyring.NewProfile(key.Repository(id), "anna", time.Now()), key))
	ring, err := keyring.Load(dir)
	m := &Machine{Settings: &config.Settings{StateDir: dir}, Ring: ring, Log: zap.NewNop()}
	target := &Target{Name: "target", Machine: m, backend: backend}
	target.guard = open.NewGuard(dir)
	target.repos = make(map[seal.ID]*backup.Repo)
	target.metrics.Registerer = prometheus.NewRegistry()
	testfiles.Must(t, errors.Join(err, target.SaveID(id)))
	testfiles.Must(t, keyring.SaveTarget(t.Context(), backend, id, upstream.PutOptions{}))
	return target
}
