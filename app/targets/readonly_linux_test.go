package targets_test

import (
	"testing"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testmount"
	"coffer/test/testuser"
)

// The backends only say that a target is read-only. The advice must reach the user with and without the service, whose
// record of the failure is also what the status and the web UI show.
func TestReadOnlyTargetSuggestsMove(t *testing.T) {
	for name, test := range map[string]struct {
		spoil func(t *testing.T, p *clitest.User, dir string)
		want  string
	}{
		"download": {
			spoil: func(t *testing.T, _ *clitest.User, dir string) {
				testuser.Shell(t, dir, `rm -r .coffer
					for f in $(find . -name '*='); do head -c $(($(wc -c <$f) - 40)) $f >${f%=}; rm $f; done`)
			},
			want: "Move its backups to another place: coffer target move",
		},
		"disk": {
			spoil: func(t *testing.T, p *clitest.User, dir string) {
				need.Mounts(t)
				p.Check(testmount.Mount(dir, dir, "", testmount.Bind, ""))
				t.Cleanup(func() { p.Check(testmount.Unmount(dir, testmount.Detach)) })
				p.Check(testmount.Mount("", dir, "", testmount.Bind|testmount.Remount|testmount.ReadOnly, ""))
			},
			want: "The disk may be failing, so replace it: coffer target move",
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := clitest.NewSetUpUser(t)
			p.SaveLetter("dear")
			test.spoil(t, p, p.Path("target"))
			p.Write("letter", "changed")

			p.WantOutput(test.want, cli.ExitFailed, "backup")
			p.StartService()
			p.WantOutput(test.want, cli.ExitFailed, "backup")
		})
	}
}
