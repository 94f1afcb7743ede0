// Command history measures what a long history costs. It backs up a mail folder to MinIO, and prints the CPU time, requests
// and bytes of common operations, first with a few snapshots and then with as many as the default policy keeps.
package main

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/backup/backuptest"
	"coffer/machine"
	"coffer/test/bench"
	"coffer/test/testfiles"
	"coffer/test/testminio"
	"coffer/test/testuser"
)

var (
	program   = flag.String("coffer", "", "absolute path of another build of coffer to measure")
	snapshots = flag.Int("snapshots", 1500, "snapshots in the aged repository")
	files     = flag.Int("files", 5000, "files in the mail folder")
	saves     = flag.Int("saves", 5, "files saved, of which the median counts")

	must = testfiles.Must
)

const youngSnapshots = 40

func main() { bench.Main(os.TempDir(), run) }

// laptop is a machine that backs up to a bucket through a meter.
type laptop struct {
	*testuser.Machine
	meter  *meter
	server *testminio.Server
	mails  int
}

func run(t *testing.T) {
	if *program == "" {
		*program = testuser.Program(t, "coffer")
	}
	server := testminio.Start(t)
	server.Bucket(t, "coffer")
	l := &laptop{Machine: testuser.New(t, server.Env()...), meter: startMeter(t, server.Endpoint), server: server}
	for range *files {
		l.receiveMail()
	}
	l.Must(*program, "setup", "--yes", "--folder", l.Path("src"), "--target", l.target(), "--paper-key", "key")
	l.Append("coffer.toml", "\n[maintenance]\nprune = 'never'\ncheck = 'never'\nrestore_test = 'never'\n")
	l.Must(*program, "backup")

	l.addHistory(youngSnapshots)
	young := l.measure("young")
	l.addHistory(*snapshots - youngSnapshots)
	aged := l.measure("aged")
	bench.Want("history/save-cpu-aged-to-young", aged.cpu/young.cpu, "<=", 2)
}

func (l *laptop) target() string { return l.meter.url + "/coffer" }

// receiveMail adds a file at a pseudorandom position in the folder, since its last leaf may be unusually small.
func (l *laptop) receiveMail() {
	l.mails++
	name := fmt.Sprintf("src/cur/16000%05d.M%dP77.laptop,S=5000:2,S", l.mails*7919%100_000, l.mails)
	l.Write(name, "Subject: "+name)
}

// addHistory adds snapshots, and merges their small objects as the daily prune does.
func (l *laptop) addHistory(count int) {
	for _, variable := range l.Env {
		name, value, _ := strings.Cut(variable, "=")
		l.T.Setenv(name, value)
	}
	m, err := machine.Open(l.Path("coffer.toml"), machine.Options{})
	must(l.T, err)
	repo, err := m.Targets()[0].Repositories().Active(l.T.Context())
	must(l.T, err)

	backuptest.AddHistory(l.T, repo, count)
	l.Must(*program, "forget", "--now", "--yes")
}

// measure prints the cost of each operation, and returns that of saving one file in the service.
func (l *laptop) measure(age string) cost {
	command := func(name string, m *testuser.Machine, args ...string) {
		l.meter.take()
		cpu := bench.Run(m, *program, args...).CPU
		c := l.meter.take()
		c.cpu = cpu
		c.print(age, name)
	}

	command("idle prune", l.Machine, "forget", "--now", "--yes")
	command("find", l.Machine, "find", "M77P77")
	save := l.saveInService()
	save.print(age, "service backup")
	l.receiveMail()
	command("manual backup", l.Machine, "backup")

	// Only a file that has vanished makes find look for its new name.
	moved := fmt.Sprintf("M%dP77", l.mails/2)
	l.Sh("mv src/cur/*" + moved + "* src/cur/moved-" + age)
	l.Must(*program, "backup")
	command("find moved", l.Machine, "find", moved)

	next := testuser.New(l.T, l.server.Env()...)
	open := []string{"--target", l.target(), "--paper-key", l.Path("key")}
	command("cold restore", next, append([]string{"restore", next.Path("src"), "--to", "out"}, open...)...)
	command("recovery", next, append([]string{"recover", "--yes"}, open...)...)
	l.Must("diff", "-rq", "src", next.Path("src"))

	fmt.Print(l.Sh("cd .cache/coffer/*/ && du -sb index trees"))
	return save
}

// saveInService returns the median cost of the backup that the service makes when a mail arrives.
func (l *laptop) saveInService() cost {
	l.receiveMail()
	service := l.Start(*program, "service")
	defer service.Stop()
	awaitBackup := func(before int) {
		service.WaitUntil("a backup", func() bool { return strings.Count(service.Log(), "backup saved") > before })
		time.Sleep(2 * time.Second) // for the work that follows a backup
	}
	awaitBackup(0)

	var all []cost
	for n := range *saves {
		l.meter.take()
		before := bench.ExactCPU(service)
		l.receiveMail()
		awaitBackup(n + 1)
		c := l.meter.take()
		c.cpu = bench.ExactCPU(service) - before
		all = append(all, c)
	}
	slices.SortFunc(all, func(a, b cost) int { return cmp.Compare(a.cpu, b.cpu) })
	return all[len(all)/2]
}
