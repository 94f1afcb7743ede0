// Command memory measures coffer's memory use with two 1 TB targets: in the service during backups and prunes, in a
// single-file restore, and in the recovery page. The index and directories are real, but most packs are sparse files.
//
// It imitates a computer with 256 MB, which writes packs of 8 MiB and therefore has three times as many as others.
//
// It takes about ten minutes, mostly spent waiting for the service to start its tasks.
package main

import (
	_ "embed"
	"flag"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"coffer/backup/backuptest"
	"coffer/daemon"
	"coffer/daemon/service"
	"coffer/test/bench"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

var (
	terabytes = flag.Float64("terabytes", 1, "size of each target")
	parts     = flag.String("parts", "restore,page,service", "what to measure, separated by commas")

	must = testfiles.Must

	//go:embed page.js
	pageScript string
)

const megabytesPerMiB = 1 << 20 / 1e6

func main() { bench.Main(os.TempDir(), run) }

func run(t *testing.T) {
	m := testuser.New(t, "GOMEMLIMIT=170MiB") // what coffer sets on such a computer
	m.Write("src/note", "first")
	m.SetUp(m.Path("one"))
	m.Sh("mkdir two")
	m.Must("coffer", "target", "add", m.Path("two"), "--name", "two")
	m.Must("coffer", "backup")
	fillTargets(m)

	measure := map[string]func(*testuser.Machine){"restore": measureRestore, "page": measureRecoveryPage,
		"service": measureService}
	for part := range strings.SplitSeq(*parts, ",") {
		if measure[part] == nil {
			t.Fatalf("unknown part %q", part)
		}
		measure[part](m)
	}
}

// measureRestore restores one file, with an empty cache.
func measureRestore(m *testuser.Machine) {
	m.Sh("rm -r .cache/coffer")
	cost := bench.Run(m, "coffer", "restore", "/photos/letter", "--to", "out")
	fmt.Printf("restore: %.1f s of the processor\n", cost.CPU)
	bench.Want("restore-MB", cost.Peak*megabytesPerMiB, "<=", 150)

	if got := m.Read("out/letter"); got != backuptest.Letter {
		m.T.Errorf("restored %q", got)
	}
}

// measureRecoveryPage measures the recovery page's memory use, excluding the browser, by running its program in Node.js.
func measureRecoveryPage(m *testuser.Machine) {
	built := testuser.Build(m.T, "test/page", `cp "$(go env GOROOT)/lib/wasm/wasm_exec.js" "$OUT/"; chmod u+w "$OUT"/*
		GOOS=js GOARCH=wasm go build -trimpath -buildvcs=false -o "$OUT/page.wasm" ./cmd/coffer-restore`)
	m.Write("page.js", pageScript)
	out := strings.Fields(m.Must("node", "page.js", built, "one", "key", backuptest.Letter))

	bytes, err := strconv.ParseFloat(out[0], 64)
	must(m.T, err)
	fmt.Printf("page: %s s of the processor\n", out[1])
	bench.Want("page-MB", bytes/1e6, "<=", 150)
}

// measureService starts the service twice. The second time, it waits until both targets are pruned.
func measureService(m *testuser.Machine) {
	settings := strings.Replace(m.Read("coffer.toml"), "[maintenance]\n", "", 1)
	m.Write("coffer.toml", settings+"\n[maintenance]\nprune = '1h'\ncheck = 'never'\nrestore_test = 'never'\n")
	client := service.NewClient(m.Path(".local/state/coffer/control.sock"))
	var process *testuser.Process

	// until waits until the status of both targets satisfies fits.
	until := func(fits func(daemon.TargetStatus) bool) {
		for !process.Exited() {
			status, err := client.Status(m.T.Context())
			unfit := func(target daemon.TargetStatus) bool { return !fits(target) }
			if err == nil && len(status.Targets) == 2 && !slices.ContainsFunc(status.Targets, unfit) {
				return
			}
			time.Sleep(time.Second)
		}
		m.T.Fatal("the service has ended")
	}

	// start returns after the first backups.
	start := func() {
		began := time.Now()
		m.Write("src/note", began.String())
		process = m.Start("cofferd")
		until(func(target daemon.TargetStatus) bool {
			if failure := target.Backups[0].Error; failure != "" {
				m.T.Fatal(failure)
			}
			return target.Backups[0].Saved.After(began)
		})
		used := bench.Used(process)
		fmt.Printf("start: %.1f s of the processor, %.0f MiB at most, %.0f MB written\n", used.CPU, used.Peak,
			used.Written)
	}

	start()
	firstPeak := bench.Used(process).Peak
	process.Stop()
	start()
	bench.Want("second-start-written-MB", bench.Used(process).Written, "<=", 30)

	until(func(target daemon.TargetStatus) bool {
		if failure := target.Tasks[0].Error; failure != "" {
			m.T.Fatal(failure)
		}
		return !target.Tasks[0].LastOK.IsZero()
	})
	used := bench.Used(process)
	fmt.Printf("start and two prunes: %.1f s of the processor\n", used.CPU)
	bench.Want("service-MB", max(firstPeak, used.Peak)*megabytesPerMiB, "<=", 230)
}
