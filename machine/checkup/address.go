package checkup

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/problem"
	"coffer/machine"
)

// swallowedPlaces reports each place that the user has listed in the address of t, until it is a target of its own. New targets
// cannot have such an address, but existing ones must stay reachable.
func swallowedPlaces(t *machine.Target) (found problem.List) {
	for _, place := range config.SwallowedPlaces(t.URL) {
		_, err := config.ParseURL(place)
		isComparable := err == nil || filepath.IsAbs(place)
		isUsed := slices.ContainsFunc(t.Machine.Targets(), func(other *machine.Target) bool { return isAt(other, place) })
		if !isComparable || isUsed {
			continue
		}

		hint := advice.Do("Add it", action.AddTarget.For(place)).
			Say("In a container, leave the address in COFFER_TARGETS as it is, and add the place after a space.").
			Do("If you do not want backups there, write the address with %2C for a comma and %3B for a semicolon", action.EditSettings)
		found.Fail(problem.Settings, fmt.Errorf("no backups go to %s, which was read as a part of the address of %q", place, t.Name), hint)
		found.SetSubject(place)
	}
	return found
}

// isAt reports whether t is at place, which is a path or an address, or in a folder there.
func isAt(t *machine.Target, place string) bool {
	if t.URL != "" {
		return strings.HasPrefix(t.URL+"/", place+"/")
	}
	_, inside := config.Within(place, t.Dir())
	return inside
}
