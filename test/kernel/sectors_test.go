//go:build kernel && linux

package kernel

import (
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"coffer/test/need"
	"coffer/test/testuser"
)

var (
	megabytesFlag = flag.Int("megabytes", 0, "the size of the backup in TestScatteredSectors, which runs only if this is set")
	sectorsFlag   = flag.Int("sectors", 100, "the number of unreadable sectors in TestScatteredSectors")
	seedsFlag     = flag.Int("seeds", 20, "how often TestScatteredSectors is repeated, beginning with -seed")
)

const sectorSize = 512

// failingDisk is a USB disk with a backup, behind a device-mapper table in which single sectors return errors.
type failingDisk struct {
	*guest
	fs     fileSystem
	source *testuser.Machine
	sums   []string // the sorted output of cksum for the original files
}

// listSums lists all files below the current folder with their checksums.
const listSums = "find . -type f -exec cksum {} +"

// backUpOnHost makes the backup outside the guest, which would be much slower. A tenth of the data is in small files.
func backUpOnHost(t *testing.T, megabytes int) *testuser.Machine {
	m := testuser.New(t)
	m.Sh(fmt.Sprintf(`mkdir -p files/photos disk
		head -c %dM /dev/urandom | split -b 3M - files/photos/
		for i in $(seq %d); do mkdir files/$i; head -c 400K /dev/urandom | split -b 20K - files/$i/; done`,
		megabytes*9/10, megabytes/4))
	m.Must("coffer", "setup", "--yes", "--folder", m.Path("files"), "--target", m.Path("disk"), "--paper-key", m.Path("key"))
	m.Must("coffer", "backup")
	m.Write("files/letter", "the second snapshot")
	m.Must("coffer", "backup")
	return m
}

func (g *guest) newFailingDisk(fs fileSystem, source *testuser.Machine, megabytes int) *failingDisk {
	d := &failingDisk{guest: g, fs: fs, source: source}
	d.sums = slices.Sorted(strings.Lines(source.Sh("cd files; " + listSums)))

	must(g.t, os.RemoveAll(g.shared("disk")))
	g.host("cp", "-r", source.Path("disk"), source.Path("key"), g.shared(""))
	g.plugSized(fs.name, fmt.Sprint(megabytes*5/4+200, "M"))
	g.run(`%smodprobe dm-mod; %s; mkdir -p $dir; %s; cp -r /host/disk $dir/coffer; umount $dir
		dmsetup create --noudevsync %s --table "0 $(blockdev --getsz $dev) linear $dev 0"; dmsetup mknodes`,
		fs.prelude(), fs.format, fs.mount, fs.name)
	d.mount(nil, "rw")
	return d
}

// mount mounts the disk again, with an empty cache and with these sectors unreadable.
func (d *failingDisk) mount(bad []int64, options string) {
	var table strings.Builder
	var next int64
	for _, sector := range slices.Compact(slices.Sorted(slices.Values(bad))) {
		if sector > next {
			fmt.Fprintf(&table, "%d %d linear $dev %[1]d\n", next, sector-next)
		}
		fmt.Fprintf(&table, "%d 1 error\n", sector)
		next = sector + 1
	}
	fmt.Fprintf(&table, "%d $(($(blockdev --getsz $dev) - %[1]d)) linear $dev %[1]d", next)

	d.run(`%[1]s! mountpoint -q $dir || umount $dir
		echo "%[2]s" | dmsetup reload %[3]s; dmsetup resume --noudevsync %[3]s; mount -o %[4]s /dev/mapper/%[3]s $dir`,
		d.fs.prelude(), table.String(), d.fs.name, options)
}

// fileExtents is a file of the target, with the sectors that hold its bytes.
type fileExtents struct {
	path    string
	sectors []int64
}

var (
	fileLine   = regexp.MustCompile(`^File size of (.*) is (\d+) `)
	extentLine = regexp.MustCompile(`^ *\d+: +\d+\.\. *\d+: +(\d+)\.\. *\d+: +(\d+):`)
)

// files returns the files of the target that are not empty, sorted by path. The reserve has no content.
func (d *failingDisk) files() (all []fileExtents) {
	number := func(s string) int64 {
		n, err := strconv.ParseInt(s, 10, 64)
		must(d.t, err)
		return n
	}

	var left int64
	listing := d.run("%scd $dir/coffer; find . -type f -size +0 ! -name reserve -exec filefrag -e -b512 {} +", d.fs.prelude())
	for line := range strings.Lines(listing) {
		if m := fileLine.FindStringSubmatch(line); m != nil {
			all = append(all, fileExtents{path: m[1]})
			left = (number(m[2]) + sectorSize - 1) / sectorSize
		} else if m := extentLine.FindStringSubmatch(line); m != nil {
			file, first := &all[len(all)-1], number(m[1])
			for i := range min(number(m[2]), left) {
				file.sectors = append(file.sectors, first+i)
				left--
			}
		}
	}

	if len(all) == 0 || slices.ContainsFunc(all, func(f fileExtents) bool { return len(f.sectors) == 0 }) {
		d.t.Fatalf("the sectors of some files are unknown:\n%s", listing)
	}
	slices.SortFunc(all, func(a, b fileExtents) int { return cmp.Compare(a.path, b.path) })
	return all
}

// recover runs a recovery on a new machine, and returns its output and the number of missing files. A wrong file, or
// an exit status that does not match the result, fails the test.
func (d *failingDisk) recover() (said string, missing int) {
	d.t.Helper()
	begin := d.fs.prelude() + "computer new; "
	d.run("rm -rf /home/new")
	said, status := d.try("%scoffer recover --yes --target $dir/coffer --paper-key /host/key", begin)

	restored := slices.Collect(strings.Lines(d.run("%smkdir -p files; cd files; %s", begin, listSums)))
	for _, line := range restored {
		if _, right := slices.BinarySearch(d.sums, line); !right {
			d.t.Errorf("%s: a wrong file was restored: %s", d.fs.name, line)
		}
	}

	const damage = 16
	missing = len(d.sums) - len(restored)
	if missing > 0 && (status != damage || strings.Contains(said, "Your files are back")) || missing == 0 && status != 0 {
		d.t.Errorf("%s: %d files are missing, and the exit status is %d:\n%s", d.fs.name, missing, status, said)
	}
	return said, missing
}

// Each file has a bad sector, except for the parity and for one of the two copies of the key's profile.
func TestBadSectors(t *testing.T) {
	t.Parallel()
	const megabytes = 4
	d := newGuest(t).newFailingDisk(ext4, backUpOnHost(t, megabytes), megabytes)
	var bad []int64
	for _, f := range d.files() {
		if !strings.Contains(f.path, "/parity/") && !strings.Contains(f.path, "/key-2.json") {
			bad = append(bad, f.sectors[len(f.sectors)/2])
		}
	}

	d.mount(bad, "ro")
	if said, missing := d.recover(); missing > 0 || !strings.Contains(said, "Replace it") {
		t.Fatalf("%d files are missing after a recovery from the read-only disk:\n%s", missing, said)
	}

	// A real disk remaps a bad sector when it is written. These fail permanently, so links keep them from being reused.
	d.mount(bad, "rw")
	said := d.run("%scp -al $dir/coffer $dir/worn; computer new; coffer check 2>&1", ext4.prelude())
	if !strings.Contains(said, "Replace it") {
		t.Errorf("the check does not advise replacing the disk:\n%s", said)
	}
	d.mount(bad, "ro")
	d.run("%scat $dir/coffer/repo/*/{packs/*,index,snapshots}/*= >/dev/null", ext4.prelude())
}

// TestScatteredSectors is the experiment of "make chaos-sectors". With parity, it must not cost a single file.
func TestScatteredSectors(t *testing.T) {
	need.Flag(t, *megabytesFlag > 0, "-megabytes")
	source := backUpOnHost(t, *megabytesFlag)
	g := newGuest(t)

	for _, fs := range []fileSystem{ext4, exFAT} {
		if *onlyFlag != "" && !slices.Contains(strings.Split(*onlyFlag, ","), fs.name) {
			continue
		}
		d := g.newFailingDisk(fs, source, *megabytesFlag)
		files := d.files()
		d.scatter(files, true)

		d.mount(nil, "rw")
		d.run("%srm -r $dir/coffer/repo/*/parity", fs.prelude())
		d.scatter(slices.DeleteFunc(files, func(f fileExtents) bool { return strings.Contains(f.path, "/parity/") }), false)
	}
}

// scatter recovers once for each seed, with bad sectors at random places in files.
func (d *failingDisk) scatter(files []fileExtents, withParity bool) {
	var all []int64
	for _, f := range files {
		all = append(all, f.sectors...)
	}

	for seed := *seedFlag; seed < *seedFlag+uint64(*seedsFlag); seed++ {
		random := rand.New(rand.NewPCG(seed, 0))
		bad := make([]int64, *sectorsFlag)
		for i := range bad {
			bad[i] = all[random.IntN(len(all))]
		}

		d.mount(bad, "ro")
		said, missing := d.recover()
		d.t.Logf("%s, parity %t, seed %d: %d of %d files are missing", d.fs.name, withParity, seed, missing, len(d.sums))
		if withParity && missing > 0 {
			d.t.Errorf("parity has not saved all files:\n%s", said)
		}
	}
}
