package cli

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"

	"coffer/app/op"
	"coffer/backup/report"
)

// Gaps and errors of several parts are each printed once. Damage decides the exit status.
func TestConcludeJoinedErrors(t *testing.T) {
	var out bytes.Buffer
	a := newCLI(nil, &out, &out)
	err := errors.Join(
		a.session.ReportGaps([]report.Gap{{Kind: "other", Text: "One is missing."}}),
		a.session.ReportGaps([]report.Gap{{Kind: report.Damage, Text: "One is damaged."}}),
		errors.New("the third has failed"),
	)

	const want = "! One is missing.\n! One is damaged.\n✗ The third has failed.\n"
	if status := a.finish(err); status != ExitDamaged || out.String() != want {
		t.Errorf("status %d:\n%s", status, &out)
	}
	if gaps, failures := op.SplitGaps(err); len(gaps) != 2 || len(failures) != 1 {
		t.Errorf("got %+v and %v", gaps, failures)
	}
}

// fullDisk is an output that cannot be written.
type fullDisk struct{}

func (fullDisk) Write([]byte) (int, error) { return 0, io.ErrShortWrite }

// A script that redirects a result, such as an access key, to a file must learn that the file lacks it.
func TestLostOutputFailsCommand(t *testing.T) {
	var messages bytes.Buffer
	c := newCLI(nil, fullDisk{}, &messages)
	c.printText("the result")

	status := c.execute(t.Context(), []string{"help"})
	if status != ExitFailed || !strings.Contains(messages.String(), "write") {
		t.Errorf("status %d:\n%s", status, &messages)
	}
}
