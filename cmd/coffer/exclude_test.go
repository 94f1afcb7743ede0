package main

import (
	"slices"
	"testing"
)

func TestExcludeFullPathOnlyInItsFolder(t *testing.T) {
	p := newSetUpUser(t)
	other := t.TempDir()
	p.run(exitOK, "add", other)
	p.write("debug.log", "noise")

	p.run(exitOK, "exclude", p.path("debug.log"))
	for _, f := range p.open().Settings.Folders {
		if got, want := slices.Contains(f.Exclude, p.path("debug.log")), f.Path == p.home; got != want {
			t.Errorf("%s has the patterns %q", f.Path, f.Exclude)
		}
	}
}
