// Package checkup runs the health checks of a machine, its targets and its vault, and suggests a fix for each problem.
//
// checks.go lists the checks whose results make up the list of problems, and a [Monitor] runs them. [Diagnose] adds
// tests that run only on request.
//
// # Adding a check
//
// coffer has one [problem.List], which the status, the web UI, notifications, pings, metrics and the exit status only
// render. daemon/problem.go contributes the backups and tasks that fail or are overdue, and daemon/service/problems.go the
// failures of the running process, such as a port that is in use. Anything else that is wrong with the machine, its targets
// or its keys belongs here:
//
//  1. Write a function that returns a [problem.List]. Give each problem a [problem.Kind] and a hint that says what to do.
//     The severity Error makes the status bad, while a Warning is only listed and notified.
//  2. Add it to the table in checks.go, with a text for notifications that contains no names. By default it runs whenever
//     the list is shown, so it may read only coffer's own state. If it has to ask the system or a target, give it a [Scope]
//     and an interval. If it should run only for "coffer status --full", call it from [Diagnose] instead.
//  3. Add a case to TestProblemsComeAndGo, which raises the problem and solves it. A check that needs a server or a mount
//     gets a test of its own.
//
// A check should report a recorded fact instead of inferring one. Record the fact where it is learned, whether or not the
// service is running, as checks and restores do with damage in snapshot.LocalState.
package checkup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/disk"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/internal/secret"
	"coffer/machine"
	"coffer/upstream"
)

const (
	maxSkew      = 30 * time.Second // S3 refuses requests if the clocks differ by 15 minutes
	minFreeSpace = 500 << 20        // bytes
)

// findings collects the results of checks.
type findings struct {
	*machine.Machine
	problem.List
}

// Diagnose tests the targets, the vault, the permissions of secret files, free space and swap encryption. The result
// includes the tests that have passed. It does not use up a password guess.
//
// testTarget is [Target], or a function that runs it in the service.
func Diagnose(ctx context.Context, m *machine.Machine, testTarget func(context.Context, *machine.Target) problem.List) problem.List {
	f := &findings{Machine: m}
	f.OK(problem.Settings, "%s is valid", m.File)
	f.OK(problem.Key, "the key is on this computer")
	for _, t := range m.Targets() {
		f.List = append(f.List, testTarget(ctx, t)...)
	}
	_, found := Vault(ctx, m, 0)
	f.List = slices.Concat(f.List, found, unmaintainedPassword(m), rereadPasses(m))
	f.secrets()
	f.freeSpace()
	f.swap("/proc/swaps")
	return f.List
}

// testTimeout is the timeout for probing a target or server. It is a variable for tests.
var testTimeout = 30 * time.Second

// Target runs [Probe], and also examines the settings and locks of a bucket.
func Target(ctx context.Context, t *machine.Target) problem.List {
	ctx, cancel := context.WithTimeout(ctx, testTimeout)
	defer cancel()

	f := &findings{Machine: t.Machine}
	err := f.probe(ctx, t)
	if err == nil && t.Kind() == "bucket" {
		f.immutability(ctx, t)
	}

	// Old versions are a likely reason why a bucket is full.
	if err == nil || errors.Is(err, upstream.ErrFull) {
		f.List = append(f.List, Bucket(ctx, t)...)
	}
	return f.List
}

// Probe checks that this process can write, read and delete a small object at t, and that the clock of t agrees with
// this machine's.
func Probe(ctx context.Context, t *machine.Target) problem.List {
	var f findings
	_ = f.probe(ctx, t) // it is in the list
	return f.List
}

// probe implements [Probe], and returns the failure that it has listed.
func (f *findings) probe(ctx context.Context, t *machine.Target) error {
	ctx, cancel := context.WithTimeout(ctx, testTimeout)
	defer cancel()

	var skew time.Duration
	var err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		skew, err = machine.Probe(ctx, t.Backend())
	}()
	select {
	case <-done:
	case <-time.After(testTimeout + time.Second): // a network disk that hangs ignores ctx
		f.Warn(KindTarget, advice.Say("check its connection"), "%q is offline", t.Name)
		return upstream.ErrUnresponsive
	}

	may := "write, read and delete there"
	if errors.Is(err, machine.ErrCannotDelete) {
		may = "write and read there, but another computer must free space"
		err = nil
	}

	switch {
	case errors.Is(err, context.DeadlineExceeded) && t.Kind() == "folder":
		f.Warn(KindTarget, advice.Say("check its connection"), "%q is offline", t.Name)
	case errors.Is(err, upstream.ErrUnavailable) && t.Kind() == "disk":
		f.Warn(KindTarget, advice.Say("Plug it in: the backup starts automatically.").Then(machine.GoneHint(t.Name)),
			"%q is %s", t.Name, disk.OfflineReason(disk.AnyLocked()))
	case errors.Is(err, upstream.ErrUnavailable) && t.Kind() == "folder":
		f.Warn(KindTarget, errhint.Of(err).Or(machine.MissingFolderHint(t.Name, t.Path)), "the folder of %q is missing",
			t.Name)
	case errors.Is(err, upstream.ErrUnavailable), errors.Is(err, upstream.ErrFull):
		f.Fail(KindTarget, fmt.Errorf("%s: %w", t.Name, err), machine.HintOf(t.Explain(err)).Or(advice.Say("Check its connection.")))
	case errors.Is(err, context.DeadlineExceeded):
		f.Fail(KindTarget, fmt.Errorf("%q did not answer within %v", t.Name, testTimeout), advice.Say("Check its connection."))
	case err != nil:
		f.Fail(KindTarget, fmt.Errorf("%s: %w", t.Name, err), machine.HintOf(t.Explain(err)))
	case skew.Abs() > maxSkew:
		f.Warn(KindTarget, advice.Say("Let both computers set their clocks automatically."), "%s: the clocks differ by %v",
			t.Name,
			skew.Round(time.Second))
	default:
		f.OK(KindTarget, "%s: coffer can %s", t.Name, may)
	}
	return err
}

// secrets checks who may read the files that contain secrets.
func (f *findings) secrets() {
	cfg := f.Settings
	files := []string{f.File, cfg.StateDir, filepath.Join(cfg.StateDir, "backup.key"),
		filepath.Join(cfg.StateDir, "password.check")}
	for _, up := range cfg.Targets {
		files = append(files, up.AccessKeyFile, up.SecretKeyFile)
	}
	for _, k := range cfg.S3.Keys {
		files = append(files, k.SecretFile)
	}

	bad := 0
	for _, file := range files {
		if file == "" {
			continue
		}
		info, err := os.Stat(file)
		if errors.Is(err, fs.ErrNotExist) && filepath.Dir(file) == filepath.Clean(cfg.StateDir) {
			continue // not every machine has all of these files
		}

		// mask has the permissions that the file must not have. mode is the argument of chmod in the advice.
		mask := fs.FileMode(0o077)
		mode := "600"
		switch {
		case err != nil:
			bad++
			f.Fail(KindSecrets, err, nil)
			continue
		case file == f.File:
			mask = 0o022 // others may read the settings, but not change where backups go
		case info.IsDir():
			mode = "700"
		}
		if secret.Exposed(info, mask) {
			bad++
			f.Fail(KindSecrets, fmt.Errorf("%s: mode %v gives others access", file, info.Mode().Perm()),
				advice.Do("", action.Shell("chmod "+mode+" "+human.ShellWord(file))))
			continue
		}
	}

	if bad == 0 {
		f.OK(KindSecrets, "only you can read the secret files")
	}
}

// freeSpace checks the free space for the state and the cache.
func (f *findings) freeSpace() {
	for _, dir := range []string{f.Settings.StateDir, f.Settings.CacheDir} {
		free, _, err := disk.Space(dir)
		if err != nil {
			continue // before the first backup, there is no cache
		}
		if free < minFreeSpace {
			f.Warn(KindSpace, nil, "%s has %s left", dir, human.Size(free))
		}
	}
}
