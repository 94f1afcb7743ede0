//go:build unix

package pairs

import (
	"os"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/test/testfiles"
)

// A command may have changed the settings before it has to wait. After Ctrl-C, it says what is left to do, and waits no more.
func TestInterruptWhileWaiting(t *testing.T) {
	w := newWorld(t, 0)
	w.mkdir("third")
	holder := w.startOperation(operationNamed("check"), "list snapshots 1")
	holder.runUntil(stoppedLine)

	for _, c := range []struct{ command, want string }{
		{"target add third --history", "Not all earlier backups were copied"},
		{"target move disk $HOME/cloud", "both places stay in use"},
		{"purge files/video --exclude --yes", "not removed everywhere yet"},
		{"forget", "Interrupted"},
	} {
		p := w.start(c.command)
		p.runUntil("Waiting for a check")
		testfiles.Must(t, p.cmd.Process.Signal(os.Interrupt))
		said := p.wait().String()
		if p.status != cli.ExitInterrupted || !strings.Contains(said, c.want) || strings.Count(said, "Waiting for") != 1 {
			t.Errorf("want one wait and %q, got %s", c.want, p)
		}
	}
	holder.resume("")
	holder.wait()
}
