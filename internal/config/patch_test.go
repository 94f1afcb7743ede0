package config

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"coffer/test/need"
)

func exclude(patterns ...string) func(*Settings) {
	return func(u *Settings) { u.Folders[0].Exclude = patterns }
}

var patchCases = []struct {
	name, text string
	change     func(*Settings)
	want       string
}{
	{
		"value", "[keep] # a\n  Daily  =  3 # b\nwithin = \"48h\"\nall = false\n",
		func(u *Settings) { u.Keep.Daily = 4 },
		"[keep] # a\n  Daily  =  4 # b\nwithin = \"48h\"\nall = false\n",
	}, {
		"new folder", "[[folder]]\npath = '/a'\n#scan = '1h'\n\n# disk\n[[target]]\nname = 'd'",
		func(u *Settings) { u.Folders = append(u.Folders, Folder{Path: "/b"}) },
		"[[folder]]\npath = '/a'\n#scan = '1h'\n\n[[folder]]\npath = '/b'\n\n# disk\n[[target]]\nname = 'd'\n",
	}, {
		"removed targets",
		"# old\n[[target]]\nname = 'a'\n\n[[target]]\nname = 'b'\niam = false\n[target.lock]\ndays = 1\n\n" +
			"[[target]]\nname = 'c' # new\n",
		func(u *Settings) { u.Targets = u.Targets[2:] },
		"# old\n#[[target]]\n#name = 'a'\n\n[[target]]\nname = 'c' # new\n",
	}, {
		"inner table", "[[target]]\nname = 'a'\n\n[[target]]\nname = 'b'\n",
		func(u *Settings) { u.Targets[0].Lock.Days = 1 },
		"[[target]]\nname = 'a'\n\n[target.lock]\ndays = 1\n\n[[target]]\nname = 'b'\n",
	}, {
		"list", "[[folder]]\nexclude = [ # why\n\t\"a\", # big, old\n\t'b',\n\t'#,' # odd\n] # end\n",
		exclude("a", "#,", "d"),
		"[[folder]]\nexclude = [ # why\n\t\"a\", # big, old\n\t'#,', # odd\n\t'd',\n] # end\n",
	}, {
		"header in a string", "[[folder]]\nbefore = '''\n[keep]\n'''\n",
		exclude("a"),
		"[[folder]]\nbefore = '''\n[keep]\n'''\nexclude = ['a']\n",
	}, {
		"dotted keys", "notify.webhook.url_file = 'u'\n",
		func(u *Settings) { u.Notify.Details = true },
		"notify.webhook.url_file = 'u'\nnotify.details = true\n",
	}, {
		"inline tables", "keep = {daily = 1}\nfolder = [{path = '/a'}] # all\n",
		exclude("a"),
		"keep = {daily = 1}\n#folder = [{path = '/a'}] # all\n\n[[folder]]\npath = '/a'\nexclude = ['a']\n",
	}, {
		"Windows", "# top\r\n\r\n# rules\r\n[keep]\r\n",
		func(u *Settings) { u.Host = "h" },
		"# top\r\nhost = 'h'\r\n\r\n# rules\r\n[keep]\r\n",
	}, {
		"unknown settings", "log = {level = 'warn', new = 1}\n[later]\nhost = 'x'\n[keep]\nnew = [\n1]\ndaily = 1\n",
		func(*Settings) {},
		"#log = {level = 'warn', new = 1}\n#[later]\n#host = 'x'\n[keep]\n#new = [\n#1]\ndaily = 1\n\n" +
			"[log]\nlevel = 'warn'\n",
	}, {
		"impossible in place", "[[target]]\nname = 'a' # mine\n[[target]]\nname = 'b'\n",
		func(u *Settings) { slices.Reverse(u.Targets) },
		"#[[target]]\n#name = 'a' # mine\n#[[target]]\n#name = 'b'\n\n" +
			"[[target]]\nname = 'b'\n\n[[target]]\nname = 'a'\n",
	},
}

func TestPatch(t *testing.T) {
	for _, c := range patchCases {
		u, _, err := ParseSaved(c.text)
		if err != nil {
			t.Fatal(c.name, err)
		}
		c.change(u)
		if got, err := patch(c.text, u); err != nil || got != c.want {
			t.Errorf("%s: %v\n%s\nwant\n%s", c.name, err, got, c.want)
		}
	}
}

// changes resemble those of commands.
var changes = []func(u *Settings, name string){
	func(u *Settings, name string) { u.Folders = append(u.Folders, Folder{Path: name}) },
	func(u *Settings, name string) { u.Targets = append(u.Targets, Target{Name: name, Lock: Lock{Days: 1}}) },
	func(u *Settings, name string) { u.S3.Keys = append(u.S3.Keys, S3Key{AccessKey: name}) },
	func(u *Settings, name string) { u.S3.Listen = name },
	func(u *Settings, name string) { u.Schedule = []string{name} },
	func(u *Settings, name string) { u.Notify.Mail.From = name },
	func(u *Settings, _ string) { u.Folders = u.Folders[(len(u.Folders)+1)/2:] },
	func(u *Settings, _ string) { u.Targets = u.Targets[:len(u.Targets)/2] },
	func(u *Settings, _ string) { u.Limits = append([]Limit{{Upload: 1}}, u.Limits...) },
	func(u *Settings, _ string) { u.S3 = S3{} },
	func(u *Settings, _ string) { u.Keep = Keep{All: !u.Keep.All} },
	func(u *Settings, name string) {
		for i, f := range u.Folders {
			u.Folders[i].Exclude = append(f.Exclude[len(f.Exclude)/2:], name)
		}
	},
}

// After any series of changes, the text has the right meaning, all comments are in order, and other lines stay.
func TestPatchSeries(t *testing.T) {
	need.Slow(t)
	texts := []string{content("../../configs/coffer.toml")}
	for _, c := range patchCases {
		texts = append(texts, c.text)
	}
	comments := regexp.MustCompile(`# \w[^\r\n]*`)

	rapid.Check(t, func(t *rapid.T) {
		const untouched = "control=\"c\"\n"
		text := untouched + rapid.SampledFrom(texts).Draw(t, "text")
		before := comments.FindAllString(text, -1)
		for i, n := range rapid.SliceOfN(rapid.IntRange(0, len(changes)-1), 1, 8).Draw(t, "changes") {
			u, _, err := ParseSaved(text)
			if err != nil {
				t.Fatal(err)
			}
			changes[n](u, fmt.Sprint("it's\n", i))
			if text, err = patch(text, u); err != nil {
				t.Fatal(err)
			}

			want, _ := u.Encode()
			_, got, err := normalize(text)
			kept := slices.DeleteFunc(comments.FindAllString(text, -1), func(c string) bool {
				return !slices.Contains(before, c)
			})
			if err != nil || got != want || !strings.HasPrefix(text, untouched) || !slices.Equal(kept, before) {
				t.Fatalf("%v\n%s", err, text)
			}
		}
	})
}

// Any text that a recovery accepts can be changed.
func FuzzPatch(f *testing.F) {
	for i, c := range patchCases {
		f.Add(c.text, uint(i))
	}
	f.Add("[[folder]]\npath = '/a'\n[[Folder]]\npath = '/b'\n", uint(0))
	f.Add("[['s3.key']]\n", uint(0))
	f.Add("[folder]\npath = '/a'\n", uint(0))
	f.Add("[[target]]\nname = 'a'\n[ \"log\" ]\n[target . lock]\n\"d\\u0061ys\" = 0x1_0\n", uint(7))
	f.Add("schedule = [\n] # none\nkeep = {\n  daily = 1, # few\n}\n", uint(4))
	f.Add("[keep]\nlater = '''\n#'''\n[later.a]\n[[later.b]]\n", uint(10))

	f.Fuzz(func(t *testing.T, text string, n uint) {
		u, _, err := ParseSaved(text)
		if err != nil || strings.HasPrefix(text, byteOrderMark) {
			return
		}
		changes[n%uint(len(changes))](u, "new")
		want, err := u.Encode()
		if err != nil {
			return
		}

		patched, err := patch(text, u)
		if err != nil {
			t.Fatal(err)
		}
		if _, got, err := normalize(patched); err != nil || got != want {
			t.Fatalf("%v\n%s\nwant\n%s", err, patched, want)
		}
	})
}
