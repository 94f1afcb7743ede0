package space

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"coffer/app/op"
	"coffer/app/sources"
	"coffer/app/targets"
	"coffer/backup/maintenance"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/internal/ignore"
	"coffer/machine"
	"coffer/machine/checkup"
	"coffer/machine/room"
	"coffer/machine/setup"
	"coffer/upstream"
)

// RoomResult is the output of "room --json".
type RoomResult struct {
	Target  string       `json:"target"`
	Used    int64        `json:"used"`           // bytes of the backups that this machine's keys open
	Free    *int64       `json:"free,omitempty"` // bytes; absent if the target does not say
	Choices []RoomChoice `json:"choices"`        // they overlap, so their sizes do not add up

	// ObjectBytes is the size of the S3 gateway's objects, old versions and unfinished uploads, which Used does not include.
	ObjectBytes int64 `json:"object_bytes,omitempty"`

	// Shortfall is how many more bytes a full target needs, before compression and deduplication.
	Shortfall int64 `json:"shortfall,omitempty"`
}

// RoomChoice is one way to free space.
type RoomChoice struct {
	Kind    room.Kind `json:"kind"`
	Text    string    `json:"text"`
	Bytes   int64     `json:"bytes"`   // about how much it frees
	Command string    `json:"command"` // carries it out

	NotEnough bool `json:"not_enough,omitempty"` // it frees less than the shortfall

	// Recommended choices come first, and keep every backup that the retention policy keeps.
	Recommended bool       `json:"recommended"`
	Warning     string     `json:"warning,omitempty"` // what is lost, or no longer backed up
	Loss        *room.Loss `json:"loss,omitempty"`    // only if it is not recommended
}

const notEnough = "This alone may not be enough."

// MakeRoom shows what takes up the space on a target and the ways to free some. In interactive mode, it also lets the
// user choose one of those ways and carries it out. The target's name may be empty.
func MakeRoom(ctx context.Context, s *op.Session, m *machine.Machine, name string) (*RoomResult, error) {
	if err := requireNoAlert(m); err != nil {
		return nil, err
	}
	t, err := targetForRoom(ctx, s, m, name)
	if err != nil {
		return nil, err
	}

	s.ShowStatus("Measuring your backups")
	survey, err := room.Analyze(ctx, t)
	if err != nil && !machine.IsInaccessible(err) && !errors.Is(err, report.ErrVersion) {
		// A repair needs space too, whereas a move copies what can be read.
		return nil, errhint.Advise(err, advice.Do("Use a bigger disk", action.MoveTarget.For(t.Name)).
			Do("Or repair the backups first", action.Repair))
	}
	if err != nil {
		return nil, t.Explain(err)
	}
	result := &RoomResult{Target: t.Name, Used: survey.Used, Shortfall: survey.Shortfall, Choices: []RoomChoice{}}
	summary := fmt.Sprintf("Your backups take %s on %q.", human.Size(survey.Used), t.Name)
	if survey.Free != math.MaxInt64 {
		result.Free = &survey.Free
		summary += fmt.Sprintf(" It has %s free.", human.Size(survey.Free))
	}
	if gateway := surveyGateway(ctx, s, t, survey); gateway != nil && gateway.Contents() != "" {
		result.ObjectBytes = gateway.Bytes
		summary += fmt.Sprintf(" The S3 gateway also stores %s.", gateway.Contents())
	}
	if survey.Shortfall > 0 {
		summary += fmt.Sprintf(" The files that did not fit need up to %s more.", human.Size(survey.Shortfall))
	}
	if setup.SharesDisk(t) {
		summary += " Other backups share this disk, and their owners can make room, too."
	}
	for _, c := range survey.Choices {
		result.Choices = append(result.Choices, describeChoice(t, c))
	}

	if len(survey.Choices) == 1 {
		return result, errhint.Advise(fmt.Errorf("%q has no backups whose deletion would make room", t.Name),
			advice.Say(summary).Do("Use a bigger disk", action.MoveTarget.For(t.Name)).Do("Or exclude files", action.Exclude))
	}
	if s.Interactive {
		return result, offerRoom(ctx, s, t, summary, survey)
	}

	s.Say("%s", summary)
	for i, c := range result.Choices {
		if !c.Recommended && result.Choices[i-1].Recommended {
			s.Say("You can also delete backups that coffer would keep:")
		}
		if c.Kind == room.Move {
			s.Detail("%s", c.Text)
		} else {
			s.Detail("%s: %s", human.Size(c.Bytes), c.Text)
		}
		if c.NotEnough {
			s.Detail("  ! %s", notEnough)
		}
		if c.Warning != "" {
			s.Detail("  ! %s", c.Warning)
		}
		s.Detail("  %s", c.Command)
	}
	return result, nil
}

// requireNoAlert returns an error while a ransomware alert is open, because old snapshots may then hold the only intact
// files and must not be deleted.
func requireNoAlert(m *machine.Machine) error {
	if len(m.Alerts()) == 0 {
		return nil
	}
	return errhint.Do(errors.New("no backups are deleted while a ransomware alert is open"),
		"Answer the alert first", action.ShowStatus)
}

// targetForRoom selects the target on which to free space. If no name is given and there are several targets, it asks
// the user.
func targetForRoom(ctx context.Context, s *op.Session, m *machine.Machine, name string) (*machine.Target, error) {
	selected, err := targets.Select(m, name)
	switch {
	case err != nil:
		return nil, err
	case len(selected) == 1:
		return selected[0], nil
	case len(selected) == 0 || !s.Interactive:
		return nil, errhint.Do(op.Usagef("which target?"), "List them", action.ListTargets)
	}

	var choices, unplugged []ask.Choice
	for _, t := range selected {
		c := ask.Choice{Value: t.Name, Name: t.Name, Icon: "disk"}
		if t.Space().Full() {
			c.Warning = "full"
		} else if len(machine.Forecast(t)) > 0 {
			c.Warning = "almost full"
		}
		if t.Unplugged() {
			c.Detail = "not plugged in"
			unplugged = append(unplugged, c)
		} else {
			choices = append(choices, c)
		}
	}
	choices = append(choices, unplugged...)
	for _, warning := range []string{"full", "almost full"} {
		if i := slices.IndexFunc(choices, func(c ask.Choice) bool { return c.Warning == warning }); i >= 0 {
			choices[i].Suggested = true
			break
		}
	}
	name, err = s.Pick(ctx, "Where do you need room?", "", choices...)
	if err != nil {
		return nil, err
	}
	return m.Target(name)
}

func describeChoice(t *machine.Target, c room.Choice) RoomChoice {
	d := RoomChoice{Kind: c.Kind, Bytes: c.Bytes, NotEnough: c.NotEnough, Recommended: c.Recommended()}
	switch c.Kind {
	case room.Move:
		d.Text = "Move to a bigger disk, with all old versions"
		d.Command = action.MoveTarget.For(t.Name).String()
		return d
	case room.Exclude:
		f, _ := sources.Enclosing(t.Machine.Settings, c.Path)
		rel, _ := config.Within(f.Path, c.Path)
		d.Text = fmt.Sprintf("Exclude %s, which did not fit", human.Line(config.FolderName(c.Path)))
		d.Warning = "It is then no longer backed up anywhere."
		d.Command = action.ExcludeIn.For(config.FolderName(f.Path), ignore.Literal(f.Path, rel)).String()
		return d
	case room.AbandonedUploads:
		d.Text = "Abort the uploads that S3 clients have abandoned"
		d.Command = action.AbortUploads.String()
		return d
	case room.AllUploads:
		d.Text = "Abort all unfinished uploads to the S3 gateway"
		d.Warning = "Some were active in the last hour. A client that is still uploading has to start again."
		d.Command = action.AbortAllUploads.String()
		return d
	case room.Expired:
		d.Text = "Free the space of deleted backups"
		if len(c.Snapshots) > 0 {
			d.Text = "Delete " + human.Count(len(c.Snapshots), "expired backup")
		}
		d.Command = action.ForgetNow.For(t.Name).String()
		return d
	}

	d.Loss = &c.Loss
	d.Warning = c.Loss.Summary()
	if c.Kind == room.Path {
		d.Text = fmt.Sprintf("Remove %s from the backups", config.FolderName(c.Path))
		d.Command = action.Purge.For(config.FolderName(c.Path)).With(action.Target(t.Name)).String()
		return d
	}

	args := []string{t.Name}
	for _, s := range c.Snapshots {
		args = append(args, s.ID)
	}
	d.Command = action.ForgetNow.For(args...).String()
	d.Warning = strings.Join(append([]string{d.Warning}, describeTags(c.Snapshots)...), " ")

	n := len(c.Snapshots)
	last := c.Snapshots[n-1]
	computer := fmt.Sprintf("the other computer %q", last.Host)
	if len(c.Repo.Own(c.Snapshots)) == n {
		computer = fmt.Sprintf("the replaced computer %q", last.Host)
	}
	switch c.Kind {
	case room.Hourly:
		d.Text = "Delete " + human.Count(n, "hourly backup")
	case room.Old:
		d.Text = fmt.Sprintf("Delete %s older than %d days", human.Count(n, "backup"), config.PromisedDays)
	case room.OldKey:
		d.Text = fmt.Sprintf("Delete %s with an old key", human.Count(n, "backup"))
	case room.MachineOld:
		d.Text = fmt.Sprintf("Delete %s of %s", human.Count(n, "older backup"), computer)
	case room.Machine:
		d.Text = fmt.Sprintf("Delete %s of %s, including its last", human.Count(n, "backup"), computer)
	case room.Range:
		d.Text = fmt.Sprintf("Delete %s of %s, %s", human.Count(n, "backup"), last.Source, describePeriod(c.Snapshots))
	}
	return d
}

// describeTags returns a sentence that lists the names which the user has given to the snapshots, or nothing.
func describeTags(snapshots []*snapshot.Snapshot) []string {
	var tags []string
	for _, s := range snapshots {
		tags = append(tags, s.Tags...)
	}
	if len(tags) == 0 {
		return nil
	}
	slices.Sort(tags)
	return []string{fmt.Sprintf("You have named this to keep it: %s.", human.And(slices.Compact(tags)))}
}

// describePeriod describes the period that the snapshots span, as "from TIME to TIME". The snapshots must be sorted oldest
// first.
func describePeriod(snapshots []*snapshot.Snapshot) string {
	times := []string{op.FormatTime(snapshots[0].Time), op.FormatTime(snapshots[len(snapshots)-1].Time)}
	return "from " + strings.Join(slices.Compact(times), " to ")
}

// offerRoom lets the user pick one of the choices, and carries it out.
func offerRoom(ctx context.Context, s *op.Session, t *machine.Target, summary string, survey *room.Analysis) error {
	var chosen room.Choice
	choose := func(ctx context.Context) (err error) {
		chosen, err = chooseRoom(ctx, s, t, summary, survey)
		switch {
		case err != nil || chosen.Kind == room.Move:
			return err
		case chosen.Kind == room.Exclude:
			err = excludeForRoom(ctx, s, t, chosen)
		case chosen.Kind == room.AbandonedUploads, chosen.Kind == room.AllUploads:
			err = abortForRoom(ctx, s, t, chosen)
		case chosen.Kind == room.Path:
			err = Purge(ctx, s, t.Machine, chosen.Path, PurgeOptions{Target: t.Name, forRoom: true, freedBytes: chosen.Bytes})
		default:
			err = deleteForRoom(ctx, s, t, chosen)
		}
		if errors.Is(err, op.ErrDeclined) {
			return ask.ErrBack
		}
		return err
	}
	if err := ask.Steps(ctx, ask.Step{Run: choose}); err != nil {
		return err
	}

	// A move has steps of its own.
	if chosen.Kind == room.Move {
		return targets.Move(ctx, s, t.Machine, targets.MoveOptions{From: t.Name})
	}
	s.Suggest(advice.Do("If you need more", action.MakeRoom.For(t.Name)))
	return nil
}

// diskSpace returns what fills the disk of t, or nil if t is not on a connected disk.
func diskSpace(t *machine.Target, survey *room.Analysis) *ask.Space {
	if t.Disk == "" {
		return nil
	}
	d, err := disk.Find(t.Disk)
	if err != nil || d.Size <= 0 {
		return nil
	}
	free := min(survey.Free, d.Size)
	return &ask.Space{Backups: survey.Used, Other: max(d.Size-free-survey.Used, 0), Free: free}
}

func chooseRoom(ctx context.Context, s *op.Session, t *machine.Target, summary string, survey *room.Analysis) (room.Choice, error) {
	var shown []ask.Choice
	risky := 0
	for i, c := range survey.Choices {
		d := describeChoice(t, c)
		choice := ask.Choice{Value: strconv.Itoa(i), Name: d.Text, Icon: "trash", Rare: !c.Recommended()}
		choice.Suggested = i == 0 && c.Recommended()
		choice.Detail = strings.TrimSpace(fmt.Sprintf("Frees about %s. %s", human.Size(d.Bytes), d.Warning))
		if c.Kind == room.Move {
			choice.Detail = "Nothing is deleted."
			choice.Icon = "disk"
		}
		if c.Kind == room.Exclude {
			choice.Detail = fmt.Sprintf("Saves about %s. %s", human.Size(d.Bytes), d.Warning)
			choice.Icon = "folder"
		}
		if c.NotEnough {
			choice.Name += " (may not be enough)"
		}
		if c.Kind == room.Expired || c.Kind == room.AbandonedUploads {
			choice.Detail += " This starts at once."
		}
		if choice.Rare {
			const listed = 3
			risky++
			choice.Folded = risky > listed
			choice.Frees = d.Bytes
			choice.Warning, choice.Brief = briefLoss(c.Loss)
		}
		shown = append(shown, choice)
	}

	answer, err := s.Ask(ctx, ask.Question{
		Title:   "Make room",
		Text:    summary,
		Space:   diskSpace(t, survey),
		Choices: ask.FixedChoices(shown...),
		Others:  "Or delete backups that coffer would keep. You will see what is lost first.",
		More:    "More ways to make room",
	})
	value := answer.First()
	if err != nil {
		return room.Choice{}, err
	}
	i := slices.IndexFunc(shown, func(c ask.Choice) bool { return c.Value == value })
	if i < 0 {
		return room.Choice{}, fmt.Errorf("%q is not one of the choices", value)
	}
	return survey.Choices[i], nil
}

// excludeForRoom excludes a path that did not fit, if the user confirms.
func excludeForRoom(ctx context.Context, s *op.Session, t *machine.Target, c room.Choice) error {
	d := describeChoice(t, c)
	sure, err := s.ConfirmRisky(ctx, "Exclude it", "Keep backing it up", d.Text+"?\n"+d.Warning)
	if err != nil {
		return err
	}
	if !sure {
		return op.ErrDeclined
	}

	if err := excludePath(ctx, s, t.Machine, c.Path); err != nil {
		return err
	}
	s.Done("The next backup needs about %s less.", human.Size(c.Bytes))
	return nil
}

// deleteForRoom deletes only snapshots that the user has been shown, and frees their space.
func deleteForRoom(ctx context.Context, s *op.Session, t *machine.Target, c room.Choice) error {
	if !c.Recommended() {
		if err := confirmRoom(ctx, s, t, c); err != nil {
			return err
		}
	}

	ask.DisableBack(ctx)
	lock, err := s.LockTarget(ctx, t, "the deletion of backups")
	if err != nil {
		return err
	}
	defer lock.Release()

	// The settings and the files may have changed while the choices were on the screen.
	if err := requireNoAlert(lock.Machine()); err != nil {
		return err
	}
	if c.Recommended() {
		now, err := c.Repo.Snapshots(ctx)
		if err == nil {
			now, err = filterUnexpired(ctx, lock.Machine(), c.Repo, now)
		}
		if err != nil {
			return c.Repo.Explain(err)
		}
		c.Snapshots = slices.DeleteFunc(slices.Clone(c.Snapshots), func(snap *snapshot.Snapshot) bool {
			return slices.ContainsFunc(now, func(kept *snapshot.Snapshot) bool { return kept.ID == snap.ID })
		})
	}

	s.ShowStatus("Making room")
	deleted, err := lock.Delete(ctx, c.Repo, c.Snapshots)
	if err != nil {
		return c.Repo.Explain(err)
	}
	freed, err := pruneNow(ctx, s, lock, t, []*machine.Repository{c.Repo}, maintenance.PruneOptions{})
	if err != nil {
		err = fmt.Errorf("the backups are deleted, but their space is not free yet: %w", err)
		if errors.Is(err, upstream.ErrFull) {
			// Repeating the same choice would fail in the same way.
			err = errhint.Advise(err, advice.Do("Use a bigger disk", action.MoveTarget.For(t.Name)).
				Do("Or delete more", action.MakeRoom.For(t.Name)))
		}
		return err
	}

	gaps := append(overtakenGaps(t, len(c.Snapshots)-len(deleted)), freed.damageGaps(t)...)
	result := describeFreed(ctx, t, freed.net())
	var incomplete error
	if len(gaps) == 0 {
		s.Done("%s", result)
	} else {
		incomplete = s.ReportOutcome("", result, gaps)
	}
	s.TellProblems(checkup.Bucket(ctx, t))
	return errors.Join(incomplete, afterFreeingSpace(ctx, s, t))
}

// confirmRoom shows what t loses with the choice c, and returns an error unless the user agrees.
func confirmRoom(ctx context.Context, s *op.Session, t *machine.Target, c room.Choice) error {
	s.ShowStatus("Working out what you would lose")
	loss, err := room.AssessLoss(ctx, t, c.Deletion)
	if err != nil {
		return err
	}

	effect := fmt.Sprintf("This deletes backups %s and frees about %s. It cannot be undone.",
		describePeriod(c.Snapshots), human.Size(c.Bytes))
	if c.NotEnough {
		effect += " " + notEnough
	}
	const yes = false
	return confirmDeletion(ctx, s, yes, deletion{
		title:  describeChoice(t, c).Text + "?",
		losses: []targetLoss{{t.Name, loss}},
		notes:  describeTags(c.Snapshots),
		effect: effect,
	})
}

// describeFreed returns a message saying how much space a prune freed. For a versioned bucket, it explains that the
// space is released only once the old versions are gone.
func describeFreed(ctx context.Context, t *machine.Target, bytes int64) string {
	size := human.Size(max(bytes, 0))
	if versioned, err := machine.KeepsVersions(ctx, t.Target); versioned || err != nil {
		return fmt.Sprintf("%s deleted on %q. The space will be freed once the bucket has no old versions of it.", size, t.Name)
	}
	return fmt.Sprintf("%s freed on %q.", size, t.Name)
}

// afterFreeingSpace runs after space was freed on t. It resets the forecast of when t will be full, writes
// missing parity data and makes the service retry the backups that did not fit.
func afterFreeingSpace(ctx context.Context, s *op.Session, t *machine.Target) error {
	if err := t.Update(func(state *machine.State) { state.Trend = machine.Trend{} }); err != nil {
		return fmt.Errorf("resetting the forecast of %q: %w", t.Name, err)
	}

	if t.State().Unprotected > 0 {
		repos, err := t.Repositories().Writable(ctx)
		if err != nil {
			return fmt.Errorf("adding parity on %q: %w", t.Name, err)
		}
		t.Parity().CatchUp(ctx, repos, targets.ParityLimit)
	}
	return s.ReloadService(ctx, t.Machine.Settings)
}
