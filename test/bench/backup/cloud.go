package main

import (
	"cmp"
	"fmt"
	"slices"
	"testing"
	"time"

	"coffer/test/bench"
	"coffer/test/testminio"
	"coffer/test/testuser"
)

// The connection of the cloud workload.
const (
	roundTrip = 40 * time.Millisecond
	bandwidth = 100e6 / 8 // bytes per second in each direction
)

// letter is the file that changes between backups.
const letter = "00/letter"

// cloudSteps are the steps of the cloud workload. The last three run on a machine without settings or cache.
var cloudSteps = []string{"first", "change", "unchanged", "restore", "one-file", "list"}

// cloud runs both tools over a connection with the latency and bandwidth of a cloud provider.
func cloud(t *testing.T, rep int) {
	source, server := makeSource(t, "cloud"), testminio.Start(t)
	distant := *server
	link := &bench.Link{RoundTrip: roundTrip, Bandwidth: bandwidth}
	distant.Endpoint = link.To(t, server.Endpoint)
	tools := newTools(t, &distant, source.Home)
	if rep%2 == 1 {
		slices.Reverse(tools)
	}

	for _, step := range cloudSteps[:3] {
		if step == "change" {
			source.Write(letter, "Dear Anna")
		}
		for _, o := range tools {
			measure(o, server, "cloud/"+step, "backup")
		}
	}

	for _, o := range tools {
		fresh := o.onNewMachine(&distant, source.Home)
		measure(fresh, server, "cloud/restore", "restore")
		fresh.verify(source.Home)

		fresh = o.onNewMachine(&distant, source.Home)
		measure(fresh, server, "cloud/one-file", "one-file")
		fresh.Sh("find out -name letter | xargs grep -q Anna")
	}

	link.Direct.Store(true)
	for _, o := range tools {
		o.addSnapshots(source)
	}
	link.Direct.Store(false)
	for _, o := range tools {
		measure(o.onNewMachine(&distant, source.Home), server, "cloud/list", "list")
	}
}

// addSnapshots increases the number of snapshots to 200, at any scale. To save time, restic copies most of
// them, which makes no difference to its listing.
func (t tool) addSnapshots(source *testuser.Machine) {
	backups, doublings := 198, 0 // coffer has written no snapshot for the backup without changes
	if t.name == "restic" {
		backups, doublings = 22, 3
	}

	for i := range backups {
		source.Write(letter, fmt.Sprint("version ", i))
		t.run("backup")
	}
	for i := range doublings {
		t.Must(testuser.Program(t.T, "restic"), "rewrite", "--new-host", fmt.Sprint("copy", i))
	}
}

// onNewMachine returns t on a machine that has only the address and the keys of the repository.
func (t tool) onNewMachine(server *testminio.Server, source string) tool {
	file := source + "/" + letter
	if t.name == "restic" {
		t.Machine = newResticMachine(t.T, server)
		t.commands = map[string]string{
			"restore":  t.commands["restore"],
			"one-file": "restore -q latest --target out --include " + file,
			"list":     "snapshots",
		}
		return t
	}

	open := " --target " + server.Endpoint + "/coffer --paper-key " + t.Path("key")
	t.Machine = testuser.New(t.T, server.Env()...)
	t.commands = map[string]string{
		"restore":  t.commands["restore"] + open,
		"one-file": "restore " + file + " --to out" + open,
		"list":     "history" + open,
	}
	return t
}

// reportCloud expects later backups to be faster than restic's. Elsewhere, the connection is the limit, and the two may tie.
func reportCloud() {
	const tie = 1.05
	limits := map[string]float64{"change": 0.85, "unchanged": 0.7}
	for _, step := range cloudSteps {
		if name := "cloud/" + step + "/wall"; samples["restic "+name] != nil {
			bench.Want(name, samples.Median("coffer "+name)/samples.Median("restic "+name), "<=", cmp.Or(limits[step], tie))
		}
	}
}
