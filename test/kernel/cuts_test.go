//go:build kernel && linux

package kernel

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/test/testuser"
)

var (
	cutsFlag    = flag.Int("cuts", 3, "the number of cuts for each file system in TestCuts")
	seedFlag    = flag.Uint64("seed", 1, "the seed of TestCuts; the moment of a cut also depends on the speed of the guest")
	anyTimeFlag = flag.Bool("anytime", false, "TestCuts may cut at any write, also if that can damage the file system itself")
	onlyFlag    = flag.String("only", "", "TestCuts uses only the file systems in this list, such as fat32,exfat")
)

// TestCuts interrupts backups and prunes at a random write, or right after their end. It pulls the cable, or cuts the
// power. Afterwards, each backup that had its ✓ must restore, and the next backup must work without a repair.
//
// A cut can damage a file system without a journal, whatever coffer does. That is rare, but would make this test depend
// on luck. So without -anytime, such a disk is only cut right after the end of its job. NTFS fails with -anytime,
// and coffer warns of it; see decision 0094.
//
// The disks work at the same time, so that they share the restarts of the guest.
func TestCuts(t *testing.T) {
	t.Parallel()
	s := &series{guest: newGuest(t), random: rand.New(rand.NewPCG(*seedFlag, 0))}
	for _, fs := range []fileSystem{fat32, exFAT, ntfs, ext4, luks} {
		if *onlyFlag == "" || slices.Contains(strings.Split(*onlyFlag, ","), fs.name) {
			s.setUp(fs)
			s.disks = append(s.disks, &disk{fileSystem: fs})
		}
	}
	for _, d := range s.disks {
		s.backUp(d)
	}

	for round := range *cutsFlag {
		powerCut := round%3 == 1

		// Some cuts come right after the ✓, because that is when people pull a stick.
		early := round%10 > 1 && (*anyTimeFlag || !powerCut)
		s.round(powerCut, early)
		t.Logf("cut %d is survived", round+1)
	}
	for _, d := range s.disks {
		if !d.damaged {
			s.run("%scoffer check", d.prelude())
		}
		fixes := s.run("%stouch ntfsfix; wc -l <ntfsfix", d.prelude())
		t.Logf("%s: %d cuts, %d of them during a backup and %d during a prune; %d restores; %s runs of ntfsfix",
			d.name, *cutsFlag, d.interrupted["backup"], d.interrupted["forget"], d.restores, strings.TrimSpace(fixes))
	}
}

// A cut can store the name of a temporary file but not its clusters, which the next backup then takes. TestCuts rarely hits
// that moment, so this test recreates it by putting an older allocation table back.
func TestTemporaryFileWithFreeClusters(t *testing.T) {
	t.Parallel()
	g := newGuest(t)
	g.setUp(fat32)
	g.run(`%scoffer backup; umount $dir
		head -c $(fsck.fat -nv $dev | awk '/Data area starts/ {print $6}') $dev >tables
		%s; head -c 1M /dev/urandom >$dir/coffer/.coffer/tmp/interrupted; umount $dir
		dd if=tables of=$dev bs=1M conv=fsync`, fat32.prelude(), fat32.mount)
	g.mount(fat32)
	g.run("%shead -c 200K /dev/urandom >files/photo; coffer backup", fat32.prelude())
	g.expect(fat32.prelude()+"fsck.fat -n $dev", "share clusters")

	// Temporary files count as abandoned after a day.
	g.advanceClock(49 * time.Hour)
	g.run("%secho more >>files/letter; coffer backup; umount $dir", fat32.prelude())
	g.mount(fat32)
	g.run(`%scomputer new; coffer recover --yes --target $dir/coffer --paper-key /home/fat32/key
		diff -r files /home/fat32/files`, fat32.prelude())
}

type series struct {
	*guest
	random *rand.Rand
	disks  []*disk
}

// disk is what the test knows about a target.
type disk struct {
	fileSystem
	reported []reportedBackup // oldest first
	writes   int              // the number of writes of the last backup that was not interrupted

	job   string // the running command: "backup" or "forget"
	files string // checksums of the current files

	damaged bool // the file system has names without files, so prunes and checks may fail

	interrupted map[string]int // by job
	restores    int
}

// reportedBackup is a backup that had its ✓.
type reportedBackup struct{ id, files string }

// round starts a job on each disk, interrupts it, and looks at the result. Unless early is set, the cut waits for the
// end of the jobs.
func (s *series) round(powerCut, early bool) {
	// Prunes delete what is a day old, and so does the sweep of temporary files, where there is one.
	s.advanceClock(49 * time.Hour)

	limits := make(map[*disk]int)
	script := ""
	before := s.writes()
	for _, d := range s.disks {
		script += s.plan(d, early)
		if early && (d.journal || *anyTimeFlag) {
			limits[d] = before[d.name] + 1 + s.random.IntN(d.writes)
		}
	}
	s.run("%s", script)

	if powerCut {
		s.cutPower(limits)
	} else {
		s.pullCables(limits)
	}
	for _, d := range s.disks {
		s.verify(d)
	}
}

// plan returns a script that starts a backup or a prune in the background. The job writes its output and its exit
// status to the host, where they survive the cut.
func (s *series) plan(d *disk, mayPrune bool) string {
	must(s.t, os.RemoveAll(s.shared(d.name+".status")))
	command := "backup --json"
	if len(d.reported) > 2 && mayPrune && s.random.IntN(2) == 0 {
		command = "forget --now --yes"
		for len(d.reported) > 2 {
			command += " " + d.reported[0].id
			d.reported = d.reported[1:]
		}
	} else {
		s.edit(d)
	}

	d.job, _, _ = strings.Cut(command, " ")
	const background = "(set +e; coffer %s >/host/%s.json 2>/host/%[2]s.log; echo $? >/host/%[2]s.status) &\n"
	return d.prelude() + fmt.Sprintf(background, command, d.name)
}

const checksums = "md5sum *"

// edit replaces one of a few files. Sometimes, it needs more than one pack.
func (s *series) edit(d *disk) {
	kilobytes := 1 + s.random.IntN(300)
	if s.random.IntN(25) == 0 {
		kilobytes = 26_000
	}
	d.files = s.run("%scd files; head -c %dK /dev/urandom >%d; sync --file-system .; %s", d.prelude(), kilobytes, s.random.IntN(3), checksums)
}

// status returns the exit status of the job, or "" if it has not ended.
func (s *series) status(d *disk) string {
	text, err := os.ReadFile(s.shared(d.name + ".status"))
	if !errors.Is(err, fs.ErrNotExist) {
		must(s.t, err)
	}
	return strings.TrimSpace(string(text))
}

// waitUntilDue waits until some of the disks have ended their jobs, or have reached their limit of writes. After the cut, limits
// is nil, and the jobs may fail.
func (s *series) waitUntilDue(disks []*disk, limits map[*disk]int) []*disk {
	for end := time.Now().Add(timeout); time.Now().Before(end); time.Sleep(2 * time.Millisecond) {
		writes := s.writes()
		due := slices.DeleteFunc(slices.Clone(disks), func(d *disk) bool {
			reached := limits[d] > 0 && writes[d.name] >= limits[d]
			status := s.status(d)
			if status != "" && status != "0" && limits != nil && !(d.damaged && d.job == "forget") {
				s.t.Fatalf("%s: %s fails before the cut:\n%s", d.name, d.job, s.run("cat /host/%s.log", d.name))
			}
			return !reached && status == ""
		})
		if len(due) > 0 {
			return due
		}
	}
	s.t.Fatalf("the jobs hang\n%s", s.console())
	return nil
}

// pullCables pulls each disk when it is due.
func (s *series) pullCables(limits map[*disk]int) {
	for left := slices.Clone(s.disks); len(left) > 0; {
		for _, d := range s.waitUntilDue(left, limits) {
			s.pull(d.name)
			left = slices.DeleteFunc(left, func(other *disk) bool { return other == d })
		}
	}

	for _, d := range s.disks {
		s.waitUntilDue([]*disk{d}, nil)
		s.replug(d.fileSystem)
	}
}

// cutPower restarts the guest when a random disk is due. Without limits, all jobs end first.
func (s *series) cutPower(limits map[*disk]int) {
	awaited := s.disks
	if len(limits) > 0 {
		awaited = []*disk{s.disks[s.random.IntN(len(s.disks))]}
	}
	for _, d := range awaited {
		s.waitUntilDue([]*disk{d}, limits)
	}

	s.powerOff()
	s.powerOn()
	for _, d := range s.disks {
		s.plug(d.name)
		s.mount(d.fileSystem)
	}
}

// verify requires that the promised backups restore on a new machine, and that the target goes on working.
func (s *series) verify(d *disk) {
	if d.interrupted == nil {
		d.interrupted = make(map[string]int)
	}
	switch {
	case s.status(d) != "0":
		d.interrupted[d.job]++
	case d.job == "backup":
		output, err := os.ReadFile(s.shared(d.name + ".json"))
		must(s.t, err)
		s.recordBackup(d, output)
	}

	// The next backup may store lost files again, so the restores come first.
	s.restoreAll(d)
	s.backUp(d)
}

// restoreAll copies the files of a disk to the host, where coffer is much faster. There, a new machine restores them.
func (s *series) restoreAll(d *disk) {
	said, status := s.try("%smkdir /host/copy; cp -r ~/key $dir/coffer/{coffer.json*,repo} /host/copy", d.prelude())
	if status != 0 {
		// The copy would hide the damage from coffer.
		s.t.Logf("%s is damaged: %s", d.name, said)
		d.damaged = true
		if d.name != ntfs.name {
			s.t.Errorf("only ntfs-3g may leave names without files")
		}
		s.run(`%scoffer restore ~/files --at %s --to /tmp/out; rm -r /tmp/out`, d.prelude(), d.reported[0].id)
	}

	for _, p := range d.reported {
		m := testuser.New(s.t)
		_, said, status := m.Run("coffer", "restore", "~/files", "--at", p.id,
			"--target", s.shared("copy"), "--paper-key", s.shared("copy/key"), "--to", m.Path("out"))

		// An interrupted job may have left an empty object, which a new machine reports.
		if status != 0 && s.status(d) == "0" {
			s.t.Fatalf("%s: the restore of %s exits with %d: %s", d.name, p.id, status, said)
		}
		if got := m.Sh("cd " + m.Path("out/files") + "; " + checksums); got != p.files {
			s.t.Fatalf("%s: backup %s has\n%swant\n%s", d.name, p.id, got, p.files)
		}
		must(s.t, os.RemoveAll(m.Path("out")))
		d.restores++
	}
	must(s.t, os.RemoveAll(s.shared("copy")))
}

// backUp makes a backup that is not interrupted.
func (s *series) backUp(d *disk) {
	s.edit(d)
	before := s.writes()[d.name]
	output := s.run("%scoffer backup --json 2>/tmp/log || { cat /tmp/log; exit 1; }", d.prelude())
	s.recordBackup(d, []byte(output))
	d.writes = s.writes()[d.name] - before
}

// recordBackup records the backup in the output of "coffer backup --json".
func (s *series) recordBackup(d *disk, output []byte) {
	var result struct{ Backups []struct{ Backup string } }
	if err := json.Unmarshal(output, &result); err != nil || len(result.Backups) != 1 {
		s.t.Fatalf("%s: %v in %s", d.name, err, output)
	}
	d.reported = append(d.reported, reportedBackup{id: result.Backups[0].Backup, files: d.files})
}
