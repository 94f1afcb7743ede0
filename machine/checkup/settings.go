package checkup

import (
	"fmt"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/problem"
	"coffer/machine"
)

// KindRetention means that a retention policy that keeps less has not been confirmed.
const KindRetention problem.Kind = "retention"

// IgnoredSettings reports each value in s that is not used because its unit is unclear.
func IgnoredSettings(s *config.Settings) (found problem.List) {
	for _, e := range s.Ignored {
		effect := "the default applies"
		if config.IsKeepSetting(e.Field) {
			effect = "no backups expire"
		}
		found.Warn(problem.Settings, advice.Do("Correct it", action.EditSettings),
			"the setting %s in line %d is ignored, so %s: %v", e.Field, e.Line, effect, e.Err)
		found.SetSubject(e.Field)
	}
	return found
}

func ignoredSettings(m *machine.Machine) problem.List { return IgnoredSettings(m.Settings) }

// UnconfirmedKeep reports each retention policy that does not apply yet, because it keeps less than the previous one.
func UnconfirmedKeep(m *machine.Machine) (found problem.List) {
	for _, r := range m.UnconfirmedReductions() {
		policy, table := "The new retention policy", "[keep]"
		if r.Source != "" {
			policy, table = policy+" of "+r.Source, "[folder.keep]"
		}
		found = append(found, problem.Problem{
			Kind:     KindRetention,
			Severity: problem.Warning,
			Text:     fmt.Sprintf("%s keeps less: %s. Until you confirm it, coffer keeps %s.", policy, r.To.Describe(), r.From.Describe()),
			Hint:     advice.Do("If that is what you want", action.ConfirmKeep).Do("Otherwise, correct "+table, action.EditSettings),
		})
		if r.Source != "" {
			found.SetSubject(r.Source)
		}
	}
	return found
}
