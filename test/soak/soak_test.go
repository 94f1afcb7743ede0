package soak

import (
	"cmp"
	"errors"
	"flag"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"coffer/test/need"
	"coffer/test/testfiles"
)

var (
	runs    = flag.Int("soak.runs", 0, "the number of runs")
	runTime = flag.Duration("soak.time", 30*time.Minute, "the length of a run, up to its last audit")
	seed    = flag.Uint64("soak.seed", 1, "the seed for the random choices")
)

const (
	// stressTime is the time between audits.
	stressTime = 5 * time.Minute

	// pruneTimeout is long enough for a service that has just started to prune.
	pruneTimeout = 10 * time.Minute
)

func TestSoak(t *testing.T) {
	need.Flag(t, *runs > 0, "soak.runs")
	need.SoftHSM(t)
	need.Disks(t)

	s := newSystem(t)
	random := rand.New(rand.NewPCG(*seed, 0))
	defer s.summarize()
	for run := range *runs {
		var spared []*server
		if run%2 == 1 {
			spared = []*server{s.service, s.vaults[0]}
		}
		s.run(random, spared)
		t.Logf("run %d has ended", run+1)
		s.countCacheHits()

		s.service.Stop()
		if run == 0 {
			s.letServicePrune()
		}
		s.dateBack()
		s.startService()
	}
	s.requireWork()
	s.sabotage()
}

// run alternates between stress and audits. It checks the resources of the spared servers instead of killing them.
func (s *system) run(random *rand.Rand, spared []*server) {
	for _, v := range spared {
		defer s.watch(v)()
	}
	for end := time.Now().Add(*runTime); time.Now().Before(end); {
		before := s.packs()
		s.stress(random, min(stressTime, time.Until(end)), s.faults(spared...))
		if s.t.Failed() {
			s.t.FailNow()
		}
		s.renewQuotas()
		if err := errors.Join(s.audit(s.settle())); err != nil {
			s.t.Fatal(err)
		}

		after := s.packs()
		for target, names := range before {
			deleted := slices.DeleteFunc(names, func(name string) bool { return slices.Contains(after[target], name) })
			s.count("packs deleted at "+target, len(deleted))
		}
	}
}

// letServicePrune lets the stopped service delete a pack at each target. Under stress, the users' prunes are nearly always faster.
func (s *system) letServicePrune() {
	// What has expired is spread too thinly over the packs, so store a large file in only one snapshot, and delete that.
	testfiles.Must(s.t, s.writeFile("ballast.txt", content(1<<55+256*serial.Add(1))))
	s.laptop.Must("coffer", "backup", s.folder.path)
	testfiles.Must(s.t, s.writeFile("ballast.txt", absent))
	for _, target := range []string{"cloud", "disk"} {
		listing, err := s.listAt(s.laptop, place{target, s.folder})
		testfiles.Must(s.t, err)
		s.laptop.Must("coffer", "forget", "--target", target, "--yes", listing[0].ID)
	}

	// A prune marks only packs that are a day old, and deletes only those that were marked a day ago.
	for range 2 {
		before := s.serviceWork()
		s.dateBack()
		s.startService()
		end := time.Now().Add(pruneTimeout)
		for _, prune := range []string{"the service's prune at cloud", "the service's prune at disk"} {
			for ; s.serviceWork()[prune] == before[prune]; time.Sleep(time.Second) {
				if time.Now().After(end) {
					s.t.Fatalf("%s is overdue", prune)
				}
			}
		}
		s.service.Stop()
	}
}

// renewQuotas restarts a majority of the vault servers. Each accepts only 25 resets a day, which the users soon use up.
func (s *system) renewQuotas() {
	for _, v := range s.vaults[1:] {
		s.kill(v)
		s.start(v)
		v.WaitUntil(v.name, v.answers)
	}
}

// packs returns the paths of the packs at each target.
func (s *system) packs() map[string][]string {
	all := map[string][]string{"disk": strings.Fields(s.laptop.Must("find", s.disk.Path, "-type", "f", "-path", "*/packs/*", "!", "-path", "*/parity/*"))}
	for _, object := range s.list("repo/") {
		if strings.Contains(object.Key, "/packs/") {
			all["cloud"] = append(all["cloud"], object.Key)
		}
	}
	return all
}

var (
	taskDone   = regexp.MustCompile(`"task done".*"task":"(\w+)","target":"(\w+)"`)
	spaceFreed = regexp.MustCompile(`"task done".*"task":"prune","target":"(\w+)".* [kMG]B freed`)
)

// serviceWork counts the tasks in the service's log.
func (s *system) serviceWork() map[string]int {
	log, err := os.ReadFile(filepath.Join(s.out, "service.log"))
	testfiles.Must(s.t, err)

	counts := make(map[string]int)
	for _, task := range taskDone.FindAllStringSubmatch(string(log), -1) {
		counts["the service's "+task[1]+" at "+task[2]]++
	}
	for _, prune := range spaceFreed.FindAllStringSubmatch(string(log), -1) {
		counts["the service has freed space at "+prune[1]]++
	}
	return counts
}

// requireWork fails the test if something that the soak is meant to exercise has never succeeded.
func (s *system) requireWork() {
	maps.Copy(s.counts, s.serviceWork())

	required := []string{"S3 writes acknowledged", "S3 reads verified", "S3 reads from the cache", "cached files damaged", "objects expired"}
	for name := range commands {
		required = append(required, "succeeded: "+name)
	}
	for _, target := range []string{"cloud", "disk"} {
		for _, what := range []string{"snapshots expired", "snapshots deleted", "packs deleted", "the service has freed space"} {
			required = append(required, what+" at "+target)
		}
	}
	for _, what := range required {
		if s.counts[what] == 0 {
			s.t.Errorf("the soak has proved too little, with none of this: %s", what)
		}
	}
}

// sabotage tests the audit, by deleting a pack that the newest snapshot needs, and the file of an object.
func (s *system) sabotage() {
	s.settle()
	before := s.packs()["disk"]
	testfiles.Must(s.t, s.writeFile("last.txt", 1<<60))
	s.laptop.Must("coffer", "backup")
	settled := s.settle()

	// The service would otherwise notice the loss, and might store the data again before the audit gets there.
	s.laptop.Must("coffer", "pause")

	added := slices.DeleteFunc(s.packs()["disk"], func(path string) bool { return slices.Contains(before, path) })
	testfiles.Must(s.t, os.Remove(added[0]))
	largest := slices.MaxFunc(s.list("s3/"), func(a, b minio.ObjectInfo) int { return cmp.Compare(a.Size, b.Size) })
	testfiles.Must(s.t, s.minio.Client(s.t).RemoveObject(s.t.Context(), "cloud", largest.Key, minio.RemoveObjectOptions{}))

	snapshotErr, objectErr := s.audit(settled)
	s.t.Logf("after deleting a pack: %.300v", snapshotErr)
	s.t.Logf("after deleting an object: %.300v", objectErr)
	if snapshotErr == nil || objectErr == nil {
		s.t.Error("the audit has overlooked a deliberate deletion")
	}
}

func (s *system) summarize() {
	for _, what := range slices.Sorted(maps.Keys(s.counts)) {
		s.t.Logf("%7d %s", s.counts[what], what)
	}
}
