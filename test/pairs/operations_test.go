package pairs

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"coffer/daemon/daemontest"
	"coffer/internal/config"
	"coffer/machine"
	"coffer/test/testfiles"
)

// operation is a command or a task of the service that writes to a target.
type operation struct {
	name string

	// command is the command line, in which the world replaces variables such as $DELETED. After the word "task", it names a
	// task of the service.
	command string

	// oneTarget makes it a backup to the first target alone. The service backs up to each target at its own pace, and the restore
	// of a bucket saves what it replaces to only one.
	oneTarget bool

	needs    trouble
	full     bool   // the target refuses the first pack as if it were full
	chooses  string // a part of the choice that the user makes
	tag      string // the name that it gives a new backup
	purges   string // the file that it removes from the backups
	orSimply string // what it may do instead while the maintenance lock is held
}

var operations = []*operation{
	{name: "backup", command: "backup --keep first", tag: "first"},
	{name: "another backup", command: "backup --keep second", tag: "second"},
	{name: "one target", command: "backup", tag: "third", oneTarget: true},
	{name: "full target", command: "backup --keep second", tag: "second", full: true, orSimply: "another backup"},
	{name: "service prune", command: "task prune"},
	{name: "service check", command: "task check"},
	{name: "retention", command: "forget --target disk"},
	{name: "prune now", command: "forget --target disk --now"},
	{name: "delete", command: "forget $LARGE --yes --now"},
	{name: "undelete", command: "forget --undo $DELETED"},
	{name: "delete old key", command: "forget --target disk --old-key --yes", needs: oldKey},
	{name: "room from expired", command: "room disk", chooses: "expired backup"},
	{name: "room from kept", command: "room disk", chooses: "of ~/files, from 15 " + monthsAgo(3).Month().String()},
	{name: "purge", command: "purge files/video --exclude --yes", purges: "video"},
	{name: "another purge", command: "purge files/taxes --yes", purges: "taxes"},
	{name: "check", command: "check"},
	{name: "give up", command: "check --repair --give-up", needs: lostPack},
	{name: "add history", command: "target add cloud --history"},
	{name: "move", command: "target move disk $HOME/cloud"},
	{name: "move to copy", command: "target move disk $HOME/copy", needs: handCopy},
	{name: "import", command: "import archive/disk --paper-key archive/key"},
	{name: "new key", command: "key replace --paper-key new-key"},
}

func operationNamed(name string) *operation {
	return operations[slices.IndexFunc(operations, func(o *operation) bool { return o.name == name })]
}

// harmless lists the commands and tasks that are not in the matrix, by the reason why they cannot affect a snapshot.
var harmless = map[string][]string{
	"only reads the targets": {
		"status", "find", "history", "mount", "load", "target list", "key list", "key try", "heirs try", "task restore_test",
	},
	"writes only a backup to one target, which is in the matrix": {"restore"},
	"changes only this machine": {
		"pause", "web", "add", "remove", "exclude", "dismiss", "off", "target remove", "config show", "config edit", "config test",
		"config confirm", "notify ntfy", "notify gotify", "notify webhook", "notify ping",
	},
	"writes only key files and the vault": {
		"password", "key print", "heirs print", "heirs replace", "heirs remove", "friends list", "friends join", "friends invite",
		"friends confirm", "friends remove", "friends group",
	},
	"only extends object locks":                    {"target edit", "task renew_locks"},
	"concerns only the gateway's objects":          {"s3 abort", "s3 add", "s3 on", "s3 off", "s3 env", "s3 move", "s3 key add", "s3 key list", "s3 key remove"},
	"concerns only the gateway's buckets and keys": {"s3 list", "s3 key restore", "s3 resume"},
	"deletes snapshots only through a purge":       {"s3 remove"},
	"runs before the machine is set up":            {"setup", "recover"},
}

// A new command or task has to join the matrix, or the list of those that need not.
func TestEveryOperationIsListed(t *testing.T) {
	var listed []string
	for _, names := range harmless {
		listed = append(listed, names...)
	}
	for _, o := range operations {
		listed = append(listed, o.command)
	}

	for _, name := range append(commandNames(t), taskNames(t)...) {
		covers := func(command string) bool { return strings.HasPrefix(command+" ", name+" ") }
		if !slices.ContainsFunc(listed, covers) {
			t.Errorf("add %q to the operations, or to the harmless ones if it never writes or deletes a snapshot or a pack", name)
		}
	}
}

// commandNames returns coffer's commands from the reference, which another test compares with the program.
func commandNames(t *testing.T) (names []string) {
	reference, err := os.ReadFile("../../docs/reference/commands.md")
	testfiles.Must(t, err)
	for _, heading := range regexp.MustCompile(`(?m)^#+ coffer (.+)$`).FindAllSubmatch(reference, -1) {
		names = append(names, string(heading[1]))
	}
	if !slices.Contains(names, "target move") {
		t.Fatalf("the reference lists the commands %q", names)
	}
	return names
}

// taskNames returns the tasks of a service that has all of them, each after the word "task".
func taskNames(t *testing.T) (names []string) {
	locked := config.Target{Name: "locked", Path: t.TempDir(), Lock: config.Lock{Mode: "compliance"}}
	settings := &config.Settings{StateDir: t.TempDir(), Targets: []config.Target{locked}}
	settings.Maintenance = config.Maintenance{Prune: 1, Check: 1, RestoreTest: 1}
	m, err := machine.New("", settings, nil, machine.Options{})
	testfiles.Must(t, err)
	for _, name := range daemontest.TaskNames(m) {
		names = append(names, "task "+name)
	}
	return names
}
