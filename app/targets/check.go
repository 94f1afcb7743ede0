package targets

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"coffer/app/op"
	"coffer/backup/maintenance"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/daemon"
	"coffer/daemon/service"
	"coffer/daemon/service/endpoint"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/disk"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/machine"
	"coffer/upstream"
)

// CheckOptions are the flags of "check".
type CheckOptions struct {
	Target string // empty: all targets
	Quick  bool   // do not read the data
	Repair bool
	GiveUp bool // with Repair, drop the data that no target has
	Accept bool // stop reporting the backups that have disappeared

	brief bool // describe damage by a few affected files, without the names of stored objects
}

// ParityLimit limits the time that a command spends reading data only in order to add parity to it.
const ParityLimit = 20 * time.Second

// CheckResult is the output of "check" with --json.
type CheckResult struct {
	op.Outcome
	Targets []CheckTargetResult `json:"targets"`
}

// CheckTargetResult is the result of checking one target.
type CheckTargetResult struct {
	Target      string                    `json:"target"`
	Report      *maintenance.CheckReport  `json:"report,omitempty"`
	Repaired    *maintenance.RepairReport `json:"repaired,omitempty"`     // with --repair
	LostObjects []string                  `json:"lost_objects,omitempty"` // of the S3 gateway; at most 100
	Error       string                    `json:"error,omitempty"`
	Degraded    bool                      `json:"degraded,omitempty"` // damage was repaired, so the disk should be replaced

	// Files among the objects of the S3 gateway that are damaged beyond recognition, or not from coffer; at most 100.
	ForeignFiles []string `json:"foreign_files,omitempty"`
}

// Check checks or repairs each repository of the chosen targets, and the objects of the S3 gateway. A failure at one
// target does not stop the others.
func Check(ctx context.Context, s *op.Session, m *machine.Machine, o CheckOptions) (*CheckResult, error) {
	if _, err := Select(m, o.Target); err != nil {
		return nil, err
	}
	if o.GiveUp && !o.Repair {
		return nil, op.Usagef("--give-up needs --repair")
	}

	what := "a check"
	if o.Repair {
		what = "a repair"
	}
	lock, err := s.LockMaintenance(ctx, m, what)
	if err != nil {
		return nil, err
	}
	defer lock.Release()

	m = lock.Machine()
	targets, err := Select(m, o.Target)
	if err != nil {
		return nil, err
	}

	all := []CheckTargetResult{}
	var failures []error
	for _, t := range targets {
		started := time.Now()
		earlierFailures := len(failures)

		// A disk may be read-only, so the check goes on after an error.
		if err := t.BackupKeys().Sync(ctx); err != nil && !errors.Is(err, upstream.ErrUnavailable) {
			s.Warn("%s", human.Sentence(err.Error()))
		}

		repos, err := t.Repositories().Writable(ctx)
		if errors.Is(err, upstream.ErrUnavailable) && t.Unplugged() {
			err = errhint.Reword(disk.ErrNotMounted,
				fmt.Sprintf("%q was not checked because it %s", t.Name, op.OfflineReason(t)))
		} else if errors.Is(err, upstream.ErrNoLogin) {
			err = t.Explain(err)
		}
		if err != nil {
			all = append(all, CheckTargetResult{Target: t.Name, Error: err.Error()})
			failures = append(failures, err)
		}

		var checked []*machine.Repository
		for _, repo := range repos {
			c, err := checkRepository(ctx, s, lock, t, repo, o)

			// Check the objects once: at the gateway's target, together with the repository that is in use.
			if s3 := m.Settings.S3; s3.Listen != "" && s3.Target == t.Name && repo.Active {
				damage, lost := checkObjects(ctx, s, m, o)
				c.LostObjects = damage.Lost
				c.ForeignFiles = damage.Foreign
				err = errors.Join(err, lost)
			}
			if err != nil {
				c.Error = err.Error()
				failures = append(failures, err)
			}
			if c.Report != nil {
				checked = append(checked, repo)
			}
			c.Degraded = t.Parity().RepairedSince(started)
			all = append(all, c)
		}
		if !o.Quick && len(failures) == earlierFailures {
			markIntact(ctx, s, t)
		}
		t.Parity().CatchUp(ctx, checked, ParityLimit)
		if t.Parity().RepairedSince(started) {
			s.TellProblems(problem.List{t.Parity().Degraded()})
		}
	}

	// If the check has a result, each part that is damaged or unchecked is a gap in it.
	err = errors.Join(failures...)
	hasResult := slices.ContainsFunc(all, func(c CheckTargetResult) bool { return c.Report != nil })
	if err != nil && hasResult && ctx.Err() == nil {
		var gaps []report.Gap
		for _, failure := range failures {
			gaps = append(gaps, op.GapFromError(report.Failed, failure))
		}
		err = s.ReportGaps(gaps)
	}
	return &CheckResult{Outcome: op.OutcomeFromError(err), Targets: all}, err
}

// markIntact records that t has passed a full check, so that the damage that the service's tasks have found there is no
// longer reported.
func markIntact(ctx context.Context, s *op.Session, t *machine.Target) {
	err := service.NewClient(t.Machine.Settings.Control).MarkIntact(ctx, t.Name)
	if errors.Is(err, service.ErrNotRunning) {
		err = daemon.RecordIntact(t)
	}
	if err != nil {
		s.Note("The status will not know of this result: %v.", err)
	}
}

// checkRepository repairs one repository if o says so, checks it, and reports the result. It returns [op.ErrDamaged] for
// damage, and [snapshot.ErrRollback] if the only problem is that backups have disappeared.
func checkRepository(
	ctx context.Context, s *op.Session, lock *machine.MaintenanceLock, t *machine.Target, repo *machine.Repository, o CheckOptions,
) (result CheckTargetResult, err error) {
	result.Target = repo.Name
	if o.Accept {
		repo.AcceptLoss()
	}

	stopParity := t.Parity().ProtectInBackground(ctx)
	defer stopParity()

	meter := s.Meter(repo.Name)
	if o.Repair {
		var repaired maintenance.RepairReport
		repaired, err = lock.Repair(ctx, repo, maintenance.RepairOptions{
			ReadData: !o.Quick,
			GiveUp:   o.GiveUp,
			Others:   t.Machine.RepairSources(ctx, t),
			Progress: meter.Update,
		})
		result.Repaired = &repaired
		if repaired.FoundDamage() && t.URL == "" {
			t.Parity().RecordDamage()
		}
	}

	var report maintenance.CheckReport
	if err == nil {
		report, err = lock.Check(ctx, repo.Repo, maintenance.CheckOptions{ReadData: !o.Quick, Progress: meter.Update})
	}

	// Stop the bar first, because it would overwrite the result.
	meter.Stop()
	if err != nil {
		return result, repo.Explain(err)
	}
	result.Report = &report

	for _, gone := range report.Rollbacks {
		s.Warn("%s", gone)
	}
	if len(report.Rollbacks) > 0 && len(report.Problems) == 0 {
		return result, fmt.Errorf("%s: %w", repo.Name, snapshot.ErrRollback)
	}

	if len(report.Problems) == 0 {
		reportRepair(s, result.Repaired)

		// Say nothing about an empty repository that is no longer in use.
		if repo.Active || report.Snapshots > 0 {
			s.Done("%q is intact: %s, %s read.",
				repo.Name, human.Count(report.Snapshots, "backup"), human.Size(report.Bytes))
		}
		return result, nil
	}

	reportDamage(s, report.Problems, o.brief)
	err = fmt.Errorf("%s: %w", repo.Name, op.ErrDamaged)
	if o.Repair && !o.GiveUp {
		err = errhint.Advise(err, advice.Do("To replace the damaged data from your current files", action.BackUp).
			Do("Then connect your other targets and repair again. To give up on data that no target has", action.GiveUpDamaged))
	}
	return result, err
}

// reportRepair reports the outcome of a repair that left no damage. If the repair had to abandon unrecoverable files,
// the message is neutral instead of announcing success. r is nil if no repair ran.
func reportRepair(s *op.Session, r *maintenance.RepairReport) {
	if r == nil {
		return
	}

	switch {
	case len(r.Salvaged) > 0:
		s.Say("Gave up on the lost files of %s.", human.Count(len(r.Salvaged), "backup"))
	case r.FoundDamage():
		s.Done("Repaired the damaged backups.")
	}
}

// reportDamage lists the damaged objects, and then every path that cannot be restored.
func reportDamage(s *op.Session, problems []maintenance.ObjectProblem, brief bool) {
	if !brief {
		op.TellEach(s, problems, func(p maintenance.ObjectProblem) { s.Warn("%s: %s", p.Object, p.Err) })
	}

	backups := make(map[string]string) // by path
	for _, p := range problems {
		for _, touch := range p.Affected {
			backups[touch.Path] = touch.Snapshot
		}
	}

	var paths advice.Hint
	for _, path := range slices.Sorted(maps.Keys(backups)) {
		paths = append(paths, advice.Step{Text: fmt.Sprintf("%s (backup %.8s)", path, backups[path])})
	}

	const few = 10
	if brief && len(paths) > few {
		paths = paths[:few].Then(advice.Sayf("and %d more", len(paths)-few))
	}
	if len(paths) > 0 {
		s.Tell(ask.Warning, human.Count(len(backups), "path")+" cannot be restored from every backup:", paths)
	}
}

// checkObjects asks the service to verify the S3 gateway's objects, because only the service can open their index.
func checkObjects(ctx context.Context, s *op.Session, m *machine.Machine, o CheckOptions) (endpoint.Damage, error) {
	q := endpoint.CheckRequest{Read: !o.Quick, GiveUp: o.GiveUp}
	damage, err := service.NewClient(m.Settings.Control).CheckObjects(ctx, q)
	switch {
	case errors.Is(err, service.ErrNotRunning):
		err = errors.New("the objects of the S3 gateway were not checked because the service is not running")
		return damage, errhint.Advise(err, op.StartServiceHint())
	case err != nil:
		return damage, fmt.Errorf("checking the objects of the S3 gateway: %w", err)
	case len(damage.Lost)+len(damage.Foreign) == 0:
		s.Done("The S3 gateway's objects are intact.")
		return damage, nil
	}

	op.TellEach(s, damage.Lost, func(name string) { s.Warn("%q is lost or damaged", name) })
	op.TellEach(s, damage.Foreign, func(name string) {
		s.Warn("The file %q is damaged or not from coffer, or its object was deleted", name)
	})
	return damage, errhint.Advise(errObjectsLost,
		advice.Do("Upload them again, or restore them from a backup of their bucket", action.Restore.For("/s3/BUCKET")).
			Do("To delete them, or recreate them if they are delete markers", action.GiveUpDamaged))
}

// errObjectsLost has the exit status of ErrDamaged.
var errObjectsLost = errhint.Reword(op.ErrDamaged, "objects of the S3 gateway are lost or damaged")
