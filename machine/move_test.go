package machine_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"coffer/internal/config"
	"coffer/machine"
	"coffer/test/clitest"
)

// The original is dropped once its copy passes the check, so the check must find what a comparison of sizes cannot.
func TestDefectsOfCopy(t *testing.T) {
	const videoSize = 200 << 10
	p := clitest.WithFilesFolder(t)
	p.Write("files/video", string(clitest.NoiseOf(1, videoSize)))
	p.BackUpAt(time.Now())
	p.Check(os.CopyFS(p.Path("copy"), os.DirFS(p.Path("target"))))
	p.Write("files/late", "only at the original")
	p.BackUpAt(time.Now())
	m := p.Open()
	lock := clitest.LockMaintenance(t, m)
	copied, err := machine.OpenCopy(m.Targets()[0], config.Target{Name: "copy", Path: p.Path("copy")})
	p.Check(err)
	check := func() machine.CopyDefects {
		defects, err := copied.Check(t.Context(), lock, nil)
		p.Check(err)
		return defects
	}
	if got := check(); got != (machine.CopyDefects{Snapshots: 1}) {
		t.Errorf("an outdated copy has the defects %+v", got)
	}

	packs, err := filepath.Glob(p.Path("copy/repo/*/packs/*/*"))
	p.Check(err)
	p.Check(os.Truncate(packs[0], 100))
	p.Check(copied.CatchUp(t.Context(), lock))
	p.RemoveParity("copy")
	if got := check(); got != (machine.CopyDefects{}) {
		t.Errorf("after catching up, the copy has the defects %+v", got)
	}

	// Only reading the video reveals this damage.
	for _, pack := range packs {
		content, err := os.ReadFile(pack)
		p.Check(err)
		if len(content) > videoSize {
			content[videoSize/2] ^= 1
			p.Check(os.WriteFile(pack, content, 0o600))
		}
	}
	if got := check(); got.Objects == 0 {
		t.Errorf("a corrupt copy has the defects %+v", got)
	}
}
