package raftstore

import (
	"strings"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"coffer/test/testuser"
)

// A member whose peers are down reports its election as a warning, and its failed requests as errors.
func TestLogLevels(t *testing.T) {
	t.Parallel()
	core, logs := observer.New(zap.DebugLevel)
	newGroup(t, 3, func(_ int, c *Config) { c.Log = zap.New(core) })[0].start()

	failures := func() []observer.LoggedEntry { return logs.FilterLevelExact(zap.ErrorLevel).All() }
	testuser.Eventually(t, "an error", func() bool { return len(failures()) > 0 })
	if first := failures()[0]; first.LoggerName != "raft" || !strings.Contains(first.ContextMap()["error"].(string), "refused") {
		t.Errorf("the first error is %+v", first)
	}
	if logs.FilterLevelExact(zap.WarnLevel).FilterMessageSnippet("election").Len() == 0 {
		t.Errorf("no warning about the election in %+v", logs.All())
	}
	if chatter := logs.Filter(func(e observer.LoggedEntry) bool { return e.Level < zap.WarnLevel }); chatter.Len() > 0 {
		t.Errorf("the log has %+v", chatter.All())
	}
}
