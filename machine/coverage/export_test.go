package coverage

import (
	"time"

	"coffer/internal/problem"
	"coffer/machine"
)

// JudgeAt reports the findings as a check at the given time would.
func JudgeAt(m *machine.Machine, found []Finding, now time.Time) problem.List {
	return judge(m, "test", found, now)
}
