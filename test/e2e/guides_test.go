package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"coffer/test/need"
	"coffer/test/testminio"
	"coffer/test/testuser"
)

// shellBlock matches the commands of a guide that can run unattended. Guides indent all others instead.
var shellBlock = regexp.MustCompile("(?s)```sh\n(.*?)```")

// guideHelpers precedes the commands of each guide.
const guideHelpers = `
trap 'kill $(jobs -p) 2>/dev/null || true; wait' EXIT
coffer() { COFFER_CONFIG=$HOME/coffer.toml command coffer "$@"; } # follows changes of HOME
await_service() { timeout 120 sh -c 'until coffer web --print; do sleep 0.1; done'; }
write() { mkdir -p "$(dirname ~/"$1")"; echo "$2" > ~/"$1"; }
contains() { test "$(cat ~/"$1")" = "$2"; }
set_up() {
	write Documents/letter.txt "Dear Anna,"
	coffer setup --yes --folder ~/Documents --target /media/anna/Backup --paper-key ~/paper-key.txt
	coffer backup
}
spoil_letter() {
	sleep 1; earlier=$(date '+%F %T'); sleep 2
	write Documents/letter.txt spoiled
	coffer backup
}
new_computer() { mkdir ~/new; cp ~/paper-key.txt ~/new; HOME=~/new; }
has_letter() { contains Documents/letter.txt "Dear Anna,"; }
can_restore() { rm ~/Documents/letter.txt; coffer restore ~/Documents/letter.txt "$@"; has_letter; }
`

// guideFixtures holds, for each guide, the commands that create the reader's situation and those that check the result.
var guideFixtures = map[string]struct{ before, after, output string }{
	"tutorial.md": {
		after:  "coffer backup; coffer restore ~/Documents --to ~/copy",
		output: "(?s)Dear Anna,.*Documents is now .*Dear Anna,",
	},
	"restore-a-file.md": {
		before: "write Documents/note kept; set_up; spoil_letter; rm ~/Documents/*",
		after: `contains Desktop/letter.txt "Dear Anna,"; contains Documents/letter.txt spoiled
			contains Documents/note kept`,
	},
	"recover-a-computer.md": {before: "set_up; new_computer", after: "has_letter"},
	"ransomware.md": {
		before: "set_up; spoil_letter; write Documents/ransom pay",
		after:  "has_letter; test ! -e ~/Documents/ransom",
	},
	"stolen-laptop.md": {
		before: "set_up; spoil_letter; new_computer",
		after:  "has_letter; coffer key try --paper-key /media/anna/Stick/new-key.txt",
	},
	"full-disk.md": {
		before: "mkdir -p ~/Documents/raw-video; head -c 20M /dev/urandom > ~/Documents/raw-video/clip; set_up",
		after:  "can_restore --target Bigger; coffer restore ~/Documents --to ~/copy; test ! -e ~/copy/Documents/raw-video",
	},
	"second-computer.md": {
		before: `set_up; new_computer; write Documents/letter.txt "Dear Anna,"`,
		after:  "test -d /media/anna/Backup/coffer-2; can_restore",
	},
	"choose-files.md":      {before: "set_up; write Pictures/cat.jpg cat", output: `cat\.jpg`},
	"add-a-target.md":      {before: "set_up", after: "can_restore --target Offsite"},
	"check-and-repair.md":  {before: "set_up", after: "can_restore"},
	"immutable-backups.md": {before: "set_up", after: "can_restore --target anna-backups"},
	"server.md": {
		before: "write data/page hello",
		after:  "rm ~/data/page; coffer restore ~/data; contains data/page hello",
	},
	"databases.md": {
		before: `set_up; write bin/dump-shop $'#!/bin/sh\necho orders'; chmod +x ~/bin/*; PATH=~/bin:$PATH`,
		after:  "contains shop.dump orders",
	},
	"restore-a-bucket.md": {
		before: `set_up; cofferd 2> ~/cofferd.log &
			coffer s3 add letters; eval "$(coffer s3 env --key letters)"
			s3() { aws --endpoint-url $AWS_ENDPOINT_URL s3 "$@"; }
			for name in anna ben; do echo "Dear $name," | s3 cp - s3://letters/2026/$name.txt; done
			coffer backup /s3/letters; spoil_letter
			s3 rm s3://letters/2026/anna.txt; echo spoiled | s3 cp - s3://letters/2026/ben.txt; coffer backup /s3/letters`,
		after:  "s3 cp s3://letters/2026/anna.txt -; s3 cp s3://letters/2026/ben.txt -",
		output: `(?s)1 missing file is back.*Dear anna,\nDear ben,`,
	},
	"s3-gateway.md": {
		before: "set_up; cofferd 2> ~/cofferd.log &",
		after:  "aws --endpoint-url $AWS_ENDPOINT_URL s3 cp s3://letters/2026/anna.txt -",
		output: `(?s)11 2026/anna\.txt.*Dear Anna,`,
	},
}

// TestGuides runs the sh blocks of the tutorial and of each how-to guide, in order. [TestDeployGuide] has the one
// that needs several machines.
func TestGuides(t *testing.T) {
	need.Slow(t)
	need.Disks(t)
	need.Programs(t, "aws")
	t.Parallel()
	testuser.Program(t, "coffer") // build before taking the lock, which blocks other tests
	testuser.LockDisks(t)

	guides, err := filepath.Glob("../../docs/how-to/*.md")
	must(t, err)

	for _, guide := range append(guides, "../../docs/tutorial.md") {
		if filepath.Base(guide) == deployGuide {
			continue
		}
		text, err := os.ReadFile(guide)
		must(t, err)
		var commands string
		for _, block := range shellBlock.FindAllSubmatch(text, -1) {
			commands += string(block[1])
		}

		scene, hasScene := guideFixtures[filepath.Base(guide)]
		if hasScene != (commands != "") {
			t.Errorf("%s must have both sh blocks and an entry in guideFixtures, or neither", guide)
		}
		if !hasScene {
			continue
		}

		t.Run(filepath.Base(guide), func(t *testing.T) {
			out := runGuide(t, guideHelpers+scene.before+"\n"+commands+scene.after)
			if !regexp.MustCompile(scene.output).MatchString(out) {
				t.Errorf("the output does not match %s:\n%s", scene.output, out)
			}
		})
	}
}

// runGuide runs a script on a new machine, with real disks and a real bucket in place of the guides' examples.
func runGuide(t *testing.T, script string) string {
	m := newMachine(t)
	script = strings.NewReplacer(
		"yesterday 18:00", "$earlier",
		"/srv", "~/data",
		"/run/server-key.txt", "~/server-key.txt",
		"/mnt/backup", "/media/anna/Backup",
		"coffer purge", "coffer purge --yes",
		"cofferd.log &", "cofferd.log & await_service",
	).Replace(script)

	for _, label := range []string{"Backup", "Bigger", "Offsite", "Stick"} {
		if example := "/media/anna/" + label; strings.Contains(script, example) {
			script = strings.ReplaceAll(script, example, testuser.PlugInAnother(t, label).Path)
		}
	}
	if example := "https://s3.example.org"; strings.Contains(script, example) {
		server := testminio.Start(t)
		must(t, server.Client(t).MakeBucket(t.Context(), "anna-backups", minio.MakeBucketOptions{ObjectLocking: true}))
		m.Env = append(m.Env, server.Env()...)
		script = strings.ReplaceAll(script, example, server.Endpoint)
	}

	m.Write("guide.sh", script)
	return m.Sh("set -x; . ./guide.sh")
}
