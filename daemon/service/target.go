package service

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"

	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/machine/checkup"
)

// targetTest is the service's response to [Client.TestTarget].
type targetTest struct {
	Results   problem.List
	Variables map[string]string // see loginVariables
}

// TestTarget runs [checkup.Probe] in the service, or [checkup.Target] if full is set. Only the service can test its login,
// because it lacks the variables of the user's shell. The advice for a failure names the variables that differ.
func (c *Client) TestTarget(ctx context.Context, t config.Target, full bool) (problem.List, error) {
	test, err := call[targetTest](ctx, c, testTimeout, "/target", request{Target: t.Name, Full: full})
	if err != nil {
		return nil, err
	}

	lacking := loginVariables(t)
	maps.DeleteFunc(lacking, func(name, digest string) bool { return test.Variables[name] == digest })
	for i, p := range test.Results {
		if p.Kind == checkup.KindTarget && p.Severity == problem.Error && len(lacking) > 0 {
			test.Results[i].Hint = p.Hint.Then(variablesHint(lacking))
		}
	}
	return test.Results, nil
}

func (s *service) testTarget(ctx context.Context, q request) (targetTest, error) {
	t, err := s.Machine().Target(q.Target)
	if err != nil {
		s.ReloadSettings() // the user may have added the target a moment ago
		if t, err = s.Machine().Target(q.Target); err != nil {
			return targetTest{}, err
		}
	}

	test := checkup.Probe
	if q.Full {
		test = checkup.Target
	}
	return targetTest{Results: test(ctx, t), Variables: loginVariables(t.Target)}, nil
}

// loginVariables returns the environment variables of this process that may affect how it reaches t. It maps each name to a
// digest, because the value may be a password.
func loginVariables(t config.Target) map[string]string {
	const web = `(?i:https?_proxy|no_proxy)|SSL_CERT_(FILE|DIR)`
	var names string
	switch at, _ := t.Location(); {
	case at.Kind == config.KindSFTP:
		names = `SSH_AUTH_SOCK`
	case at.Kind == config.KindRclone:
		names = web + `|RCLONE_\w+`
	case at.Kind == config.KindS3 && t.AccessKeyFile == "":
		names = web + `|AWS_\w+`
	case at.Kind == config.KindS3:
		names = web
	default:
		return nil
	}

	pattern := regexp.MustCompile(`^(` + names + `)=.`)
	found := make(map[string]string)
	for _, variable := range os.Environ() {
		if match := pattern.FindStringSubmatch(variable); match != nil {
			found[match[1]] = fmt.Sprintf("%x", sha256.Sum256([]byte(variable)))
		}
	}
	return found
}

// LoginVariables lists, in words, the environment variables of this process that may affect how it reaches t. It returns ""
// if there are none.
func LoginVariables(t config.Target) string { return describeVariables(loginVariables(t)) }

func describeVariables(variables map[string]string) string {
	if len(variables) == 0 {
		return ""
	}
	names := human.And(slices.Sorted(maps.Keys(variables)))
	return strings.Replace(names, "SSH_AUTH_SOCK", "SSH agent (SSH_AUTH_SOCK)", 1)
}

// variablesHint says how to give the service the variables that it lacks.
func variablesHint(lacking map[string]string) advice.Hint {
	hint := advice.Sayf("The service does not have this shell's %s.", describeVariables(lacking))
	if lacking["SSH_AUTH_SOCK"] != "" || lacking["AWS_SESSION_TOKEN"] != "" {
		hint = hint.Say("It needs a login that outlasts your session.")
	}
	if !hasSystemd() {
		return hint.Say("Set what it needs in the environment that starts it.")
	}
	return hint.Do("Put what it needs in a private file as NAME=VALUE, and add EnvironmentFile=PATH under [Service]", Command("edit")).
		Do("Then", Command("restart"))
}
