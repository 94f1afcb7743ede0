package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"coffer/backup/maintenance"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/disk"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/upstream"
)

// errDamaged means that a check has found damage. The check has already listed it.
var errDamaged = errors.New("some backups are damaged")

type checkFlags struct {
	target string
	quick  bool
	repair bool
	giveUp bool
	accept bool
}

func (a *app) checkCommand() *cobra.Command {
	var f checkFlags
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Read backups back, and repair damage",
		Long: `Check reads all backups at each target and verifies them, and also the objects of the S3 endpoint.
The service checks backups by itself, a part at a time. Exit status 16 means damage, and 3 means
that a part was not checked, for example an unplugged disk.`,
		Example: "  coffer check\n  coffer check --target Backup --repair",
		RunE: a.onToWrite(func(ctx context.Context, m *machine.Machine, _ []string) error {
			return a.check(ctx, m, &f)
		}),
	}

	fl := cmd.Flags()
	fl.StringVar(&f.target, "target", "", "check only this `TARGET`")
	fl.BoolVar(&f.quick, "quick", false, "check that everything is there, but do not read the files' content")
	fl.BoolVar(&f.repair, "repair", false, "repair what is damaged, with the help of your other targets")
	fl.BoolVar(&f.giveUp, "give-up", false,
		"with --repair: give up the files, backups and S3 objects that no target has, and foreign S3 files")
	fl.BoolVar(&f.accept, "accept", false,
		"accept that backups are gone, for example after a disk was replaced or another machine deleted them")
	return cmd
}

// checkResult is the output of "check" with --json.
type checkResult struct {
	outcome
	Targets []checked `json:"targets"`
}

// checked is the result of checking one target.
type checked struct {
	Target      string                    `json:"target"`
	Report      *maintenance.CheckReport  `json:"report,omitempty"`
	Repaired    *maintenance.RepairReport `json:"repaired,omitempty"`     // with --repair
	LostObjects []string                  `json:"lost_objects,omitempty"` // of the S3 endpoint; at most 100
	Error       string                    `json:"error,omitempty"`

	// Files among the objects of the S3 endpoint that are damaged beyond recognition, or not from coffer; at most 100.
	ForeignFiles []string `json:"foreign_files,omitempty"`
}

// check checks or repairs each repository of the chosen targets, and the objects of the S3 endpoint. A failure at one
// target does not stop the others.
func (a *app) check(ctx context.Context, m *machine.Machine, f *checkFlags) error {
	targets, err := chosenTargets(m, f.target)
	if err != nil {
		return err
	}
	if f.giveUp && !f.repair {
		return usagef("--give-up needs --repair")
	}

	all := []checked{}
	var failures []error
	for _, t := range targets {
		// A disk may be read-only, so the check goes on after an error.
		if err := t.SyncKey(ctx); err != nil && !errors.Is(err, upstream.ErrUnavailable) {
			a.note("! %s", human.Sentence(err.Error()))
		}

		repos, err := t.Writable(ctx)
		if errors.Is(err, upstream.ErrUnavailable) && t.Unplugged() {
			err = errhint.Reword(disk.ErrAway,
				fmt.Sprintf("%q is not checked, because it %s", t.Name, whyUnreachable(t)))
		}
		if err != nil {
			all = append(all, checked{Target: t.Name, Error: err.Error()})
			failures = append(failures, err)
		}

		for _, repo := range repos {
			c, err := a.checkRepository(ctx, m, t, repo, f)

			// Check the objects once: at the endpoint's target, together with the repository that is in use.
			if s3 := m.Settings.S3; s3.Listen != "" && s3.Target == t.Name && repo.InUse {
				damage, lost := a.checkObjects(ctx, m, f)
				c.LostObjects = damage.Lost
				c.ForeignFiles = damage.Foreign
				err = errors.Join(err, lost)
			}
			if err != nil {
				c.Error = err.Error()
				failures = append(failures, err)
			}
			all = append(all, c)
		}
	}

	// If the check has a result, each part that is damaged or unchecked is a gap in it.
	err = errors.Join(failures...)
	hasResult := slices.ContainsFunc(all, func(c checked) bool { return c.Report != nil })
	if err != nil && hasResult && ctx.Err() == nil {
		var gaps []report.Gap
		for _, failure := range failures {
			gaps = append(gaps, gapOf("not checked", failure))
		}
		err = a.conclude("", "", gaps)
	}
	return errors.Join(a.answer(checkResult{outcome: outcomeAfter(err), Targets: all}), err)
}

// chosenTargets returns the target with a name. Without a name, it returns all targets.
func chosenTargets(m *machine.Machine, name string) ([]*machine.Target, error) {
	if name == "" {
		return m.Targets(), nil
	}
	t, err := m.Target(name)
	return []*machine.Target{t}, err
}

// awaitTurn waits until no other check or prune runs on this machine, and tells the user why it waits. Call release
// when the work is done.
func (a *app) awaitTurn(ctx context.Context, m *machine.Machine) (release func(), err error) {
	for first := true; ; first = false {
		if release, ok := m.TakeTurn(); ok {
			return release, nil
		}
		if first {
			a.note("Waiting for another check or prune. If the service runs it, \"coffer pause\" stops it.")
			a.note("That also stops backups for an hour, or until \"coffer pause off\".")
		}

		select {
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case <-time.After(time.Second):
		}
	}
}

// checkRepository repairs one repository if f says so, checks it, and prints the result. It returns [errDamaged] for
// damage, and [snapshot.ErrRollback] if the only problem is that backups have disappeared.
func (a *app) checkRepository(
	ctx context.Context, m *machine.Machine, t *machine.Target, repo *machine.Repository, f *checkFlags,
) (result checked, err error) {
	result.Target = repo.Name
	if f.accept {
		repo.Accept()
	}
	release, err := a.awaitTurn(ctx, m)
	if err != nil {
		return result, err
	}
	defer release()

	meter := a.meter(repo.Name)
	if f.repair {
		var repaired maintenance.RepairReport
		repaired, err = repo.Repair(ctx, maintenance.RepairOptions{
			ReadData: !f.quick,
			GiveUp:   f.giveUp,
			Others:   m.Others(ctx, t),
			Progress: meter.update,
		})
		result.Repaired = &repaired
	}

	var report maintenance.CheckReport
	if err == nil {
		report, err = repo.Check(ctx, maintenance.CheckOptions{ReadData: !f.quick, Progress: meter.update})
	}

	// Stop the bar first, because it would overwrite the result.
	meter.stop()
	if err != nil {
		return result, repo.Explain(err)
	}
	result.Report = &report

	for _, gone := range report.Rollbacks {
		a.note("! %s", gone)
	}
	if len(report.Rollbacks) > 0 && len(report.Problems) == 0 {
		return result, fmt.Errorf("%s: %w", repo.Name, snapshot.ErrRollback)
	}

	if len(report.Problems) == 0 {
		a.printRepair(result.Repaired)

		// An empty repository that is no longer in use needs no line.
		if repo.InUse || report.Snapshots > 0 {
			a.done("%q is sound: %s, %s read.",
				repo.Name, human.Count(report.Snapshots, "backup"), human.Size(report.Bytes))
		}
		return result, nil
	}

	a.printDamage(report.Problems)
	err = fmt.Errorf("%s: %w", repo.Name, errDamaged)
	if f.repair && !f.giveUp {
		err = hint(err, "To store again what your files still contain: coffer backup\n"+
			"Then connect your other targets and repair again. "+
			"To give up what no target has: coffer check --repair --give-up")
	}
	return result, err
}

// printRepair reports a repair that has left no damage. r may be nil. Giving files up earns no tick.
func (a *app) printRepair(r *maintenance.RepairReport) {
	if r == nil {
		return
	}

	repaired := len(r.Indexes) + len(r.Again) + len(r.Cached)
	switch {
	case len(r.GivenUp) > 0:
		a.printText("Gave up the lost files of %s.", human.Count(len(r.GivenUp), "backup"))
	case repaired > 0:
		a.done("Repaired %s.", human.Count(repaired, "damaged file"))
	}
}

// printDamage lists the damaged objects, and then every path that cannot be restored.
func (a *app) printDamage(problems []maintenance.ObjectProblem) {
	list(a, problems, func(p maintenance.ObjectProblem) { a.note("! %s: %s", p.Object, p.Err) })

	// Each element of Touches has the form "SNAPSHOT:/path".
	backups := make(map[string]string) // by path
	for _, p := range problems {
		for _, touch := range p.Touches {
			id, path, _ := strings.Cut(touch, ":")
			backups[path] = id
		}
	}

	if len(backups) > 0 {
		a.note("! %s cannot be restored from every backup:", human.Count(len(backups), "path"))
	}
	for _, path := range slices.Sorted(maps.Keys(backups)) {
		a.note("  %s (backup %s)", path, backups[path])
	}
}
