// Command commands compares coffer with restic in the commands that the backup benchmark leaves out. Its input is a folder that has
// grown by files with random names, so that neighbours in a directory are in different packs. The target is 20 ms away.
package main

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/test/bench"
	"coffer/test/testfiles"
	"coffer/test/testminio"
	"coffer/test/testrclone"
	"coffer/test/testuser"
)

var (
	sizes = flag.String("sizes", "small,large", "inputs, separated by commas")
	seed  = flag.Uint64("seed", 0, "of the files' names, sizes and content; 0: random")
	trace = flag.Bool("trace", false, "print each measured request, to find those that wait for each other")

	must = testfiles.Must
)

// input describes a history. Each backup adds files of up to maxSize bytes.
type input struct{ backups, files, maxSize int }

var inputs = map[string]input{
	"tiny":  {backups: 3, files: 5, maxSize: 8 << 10}, // for trying the benchmark itself
	"small": {backups: 10, files: 10, maxSize: 8 << 10},
	"large": {backups: 40, files: 100, maxSize: 80 << 10},
}

func main() {
	bench.Main(os.TempDir(), func(t *testing.T) {
		if *seed == 0 {
			*seed = rand.Uint64()
		}
		fmt.Println("seed", *seed)
		for size := range strings.SplitSeq(*sizes, ",") {
			if _, known := inputs[size]; !known {
				t.Fatalf("unknown size %q", size)
			}
			t.Run(size, func(t *testing.T) { newWorld(t, size).run() })
		}
	})
}

// world is a machine on which both tools have backed up the folder src to the bucket of their name.
type world struct {
	*testuser.Machine
	network
	t      *testing.T
	size   string
	server *testminio.Server
	s3     string // URL of the relay to server
	env    []string
	file   string // a name in src
}

func newWorld(t *testing.T, size string) *world {
	w := &world{t: t, size: size, server: testminio.Start(t)}
	w.s3 = w.relay(t, w.server.Endpoint)
	w.env = append(w.server.Env(),
		"RESTIC_REPOSITORY=s3:"+w.s3+"/restic", "RESTIC_PASSWORD=bench", "RESTIC_FROM_PASSWORD=bench",
		"RCLONE_CONFIG_DRIVE_TYPE=webdav", "RCLONE_CONFIG_DRIVE_URL="+w.relay(t, testrclone.ServeWebDAV(t, t.TempDir())))
	w.Machine = testuser.New(t, w.env...)

	must(t, os.Mkdir(w.Path("src"), 0o700))
	w.setUp(w.Machine, w.bucket("coffer"))
	w.restic("init")

	random := rand.New(rand.NewPCG(*seed, 0))
	in := inputs[size]
	for range in.backups {
		for range in.files {
			data := make([]byte, 1+random.IntN(in.maxSize))
			for i := range data {
				data[i] = byte(random.Uint32())
			}
			w.file = fmt.Sprintf("%016x", random.Uint64())
			w.Write("src/"+w.file, string(data))
		}
		w.Must("coffer", "backup")
		w.restic("backup", w.Path("src"))
	}
	return w
}

func (w *world) restic(args ...string) { w.Must(testuser.Program(w.t, "restic"), args...) }

// bucket creates a bucket, and returns its address at the relay.
func (w *world) bucket(name string) string {
	w.server.Bucket(w.t, name)
	return w.s3 + "/" + name
}

func (w *world) setUp(m *testuser.Machine, target string) {
	m.Must("coffer", "setup", "--yes", "--folder", w.Path("src"), "--target", target, "--paper-key", "key")
}

// newMachine returns a machine without settings or a cache.
func (w *world) newMachine() *testuser.Machine { return testuser.New(w.t, w.env...) }

// cost is what a step has used.
type cost struct {
	bench.Cost
	requests int64
}

// measure runs a step with the latency of the network.
func (w *world) measure(step func() bench.Cost) cost {
	w.distant.Store(true)
	defer w.distant.Store(false)
	w.requests.Store(0)
	used := step()
	return cost{used, w.requests.Load()}
}

// command measures a program on m. Its arguments are separated by spaces.
func (w *world) command(m *testuser.Machine, program, args string) cost {
	path := testuser.Program(w.t, program)
	return w.measure(func() bench.Cost { return bench.Run(m, path, strings.Fields(args)...) })
}

func (w *world) report(name string, coffer, restic cost) {
	fmt.Printf("%-5s %-14s coffer / restic: wall %6.2f / %6.2f s  cpu %6.3f / %6.3f s  requests %4d / %4d\n",
		w.size, name, coffer.Wall, restic.Wall, coffer.CPU, restic.CPU, coffer.requests, restic.requests)
	bench.Note(w.size+"/"+name+"/wall", coffer.Wall/restic.Wall)
}

// compare measures a command of each tool on m.
func (w *world) compare(name string, m *testuser.Machine, coffer, restic string) {
	w.report(name, w.command(m, "coffer", coffer), w.command(m, "restic", restic))
}

func (w *world) run() {
	w.compare("start", w.Machine, "--version", "version")
	w.compare("find", w.Machine, "find "+w.file, "find "+w.file)
	w.compare("check", w.Machine, "check", "check --read-data")
	w.compare("check-quick", w.Machine, "check --quick", "check")
	w.report("mount", w.mount("coffer"), w.mount("restic"))

	open := " --target " + w.s3 + "/coffer --paper-key " + w.Path("key")
	w.compare("cold-history", w.newMachine(), "history"+open, "snapshots")
	w.recoverAll("recover")
	w.checkDrive()
	w.importRestic("import", "")
	w.importRestic("import-newest", "latest")
	w.purge()
	w.copyHistory()
	w.recoverAll("recover-two")
}

// mount measures the time until a mounted backup has shown the content of a file.
func (w *world) mount(program string) cost {
	dir := w.Path("mount-" + program)
	must(w.t, os.Mkdir(dir, 0o700))
	file := dir + "/snapshots/latest" + w.Path("src/"+w.file)
	if program == "coffer" {
		file = dir + "/latest/" + w.file
	}

	path := testuser.Program(w.t, program)
	var p *testuser.Process
	c := w.measure(func() bench.Cost {
		began := time.Now()
		p = w.Start(path, "mount", dir)
		p.WaitUntil("the file can be read", func() bool {
			_, err := os.ReadFile(file)
			return err == nil
		})
		return bench.Cost{Wall: time.Since(began).Seconds(), CPU: bench.ExactCPU(p)}
	})
	p.Stop()
	return c
}

// checkDrive compares quick checks of one backup on an rclone remote.
func (w *world) checkDrive() {
	m := testuser.New(w.t, append(slices.Clone(w.env), "RESTIC_REPOSITORY=rclone:drive:restic")...)
	w.setUp(m, "rclone:drive:coffer")
	m.Must("coffer", "backup")
	restic := testuser.Program(w.t, "restic")
	m.Must(restic, "init")
	m.Must(restic, "backup", w.Path("src"))
	w.compare("check-drive", m, "check --quick", "check")
}

// resticCopy measures a copy of restic's repository to a new one. If snapshots is empty, it copies all.
func (w *world) resticCopy(m *testuser.Machine, name, snapshots string) cost {
	to := "s3:" + w.bucket("restic-"+name)
	w.restic("-r", to, "init")
	return w.command(m, "restic", "-r "+to+" copy --from-repo s3:"+w.s3+"/restic "+snapshots)
}

// importRestic compares an import with restic's copy. coffer imports whole repositories, so a choice of snapshots gets its own,
// which has the same packs.
func (w *world) importRestic(name, snapshots string) {
	from := "s3:" + w.s3 + "/restic"
	if snapshots != "" {
		from = "s3:" + w.bucket("chosen")
		w.Must(testuser.Program(w.t, "rclone"), "copy", ":s3:restic", ":s3:chosen", "--s3-provider=Minio",
			"--s3-endpoint="+w.server.Endpoint, "--s3-access-key-id="+w.server.Access, "--s3-secret-access-key="+w.server.Secret)
		w.restic("-r", from, "forget", "--keep-last", "1")
	}

	m := w.newMachine()
	w.setUp(m, w.bucket(name))
	m.Write("password", "bench")
	w.report(name, w.command(m, "coffer", "import "+from+" --password-file password"), w.resticCopy(m, name, snapshots))
}

// purge compares the removal of a file from all backups, for which restic needs two commands.
func (w *world) purge() {
	coffer := w.command(w.Machine, "coffer", "purge src/"+w.file+" --exclude --yes")
	restic := w.command(w.Machine, "restic", "rewrite --forget --exclude "+w.file)
	prune := w.command(w.Machine, "restic", "prune --max-unused 0")
	restic.Wall += prune.Wall
	restic.CPU += prune.CPU
	restic.requests += prune.requests
	w.report("purge", coffer, restic)
}

// copyHistory compares both ways to copy the backups to another target with restic's copy.
func (w *world) copyHistory() {
	restic := w.resticCopy(w.Machine, "copy", "")
	w.report("add-history", w.command(w.Machine, "coffer", "target add "+w.bucket("second")+" --history"), restic)
	w.report("move", w.command(w.Machine, "coffer", "target move second "+w.bucket("third")), restic)
}

// recoverAll compares getting all files back on a new machine. Once there is a second target, coffer also reads that one.
func (w *world) recoverAll(name string) {
	must(w.t, os.Rename(w.Path("src"), w.Path("lost")))
	w.compare(name, w.newMachine(), "recover --yes --target "+w.s3+"/coffer --paper-key "+w.Path("key"), "restore latest --target out")
	must(w.t, os.RemoveAll(w.Path("src")))
	must(w.t, os.Rename(w.Path("lost"), w.Path("src")))
}
