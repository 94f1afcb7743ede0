package app

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"coffer/backup/snapshot"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/machine/checkup"
	"coffer/machine/room"
	"coffer/machine/setup"
)

// RoomResult is the output of "room --json".
type RoomResult struct {
	Target  string       `json:"target"`
	Used    int64        `json:"used"`           // bytes of the backups that this machine's keys open
	Free    *int64       `json:"free,omitempty"` // bytes; absent if the target does not say
	Choices []RoomChoice `json:"choices"`        // they overlap, so their sizes do not add up
}

// RoomChoice is one way to free space.
type RoomChoice struct {
	Kind    room.Kind `json:"kind"`
	Text    string    `json:"text"`
	Bytes   int64     `json:"bytes"`   // about how much it frees
	Warning string    `json:"warning"` // what is lost
	Command string    `json:"command"` // carries it out
}

// MakeRoom shows what takes up the space on a target and the ways to free some. In interactive mode, it also lets the
// user choose one of those ways and carries it out. The target's name may be empty.
func (a *App) MakeRoom(ctx context.Context, m *machine.Machine, name string) (*RoomResult, error) {
	if err := requireNoAlert(m); err != nil {
		return nil, err
	}
	t, err := a.targetForRoom(ctx, m, name)
	if err != nil {
		return nil, err
	}

	a.working("Measuring your backups")
	survey, err := room.Measure(ctx, t)
	if err != nil {
		return nil, t.Explain(err)
	}
	result := &RoomResult{Target: t.Name, Used: survey.Used, Choices: []RoomChoice{}}
	summary := fmt.Sprintf("Your backups take %s on %q.", human.Size(survey.Used), t.Name)
	if survey.Free != math.MaxInt64 {
		result.Free = &survey.Free
		summary += fmt.Sprintf(" It has %s free.", human.Size(survey.Free))
	}
	if setup.SharesDisk(t) {
		summary += " Other backups share this disk, and their owners can make room, too."
	}
	for _, c := range survey.Choices {
		result.Choices = append(result.Choices, describeChoice(t, c))
	}

	if len(survey.Choices) == 0 {
		return result, errhint.Advise(fmt.Errorf("%q has no backups whose deletion would make room", t.Name),
			advice.Say(summary).Do("Leave files out", action.Skip).Do("Or use a bigger disk", action.MoveTarget))
	}
	if a.Interactive {
		choose := func(ctx context.Context) error { return a.chooseRoom(ctx, t, summary, survey.Choices) }
		return result, ask.Steps(ctx, ask.Step{Run: choose})
	}

	a.say("%s", summary)
	for _, c := range result.Choices {
		a.detail("%s: %s", human.Size(c.Bytes), c.Text)
		a.detail("  ! %s", c.Warning)
		a.detail("  %s", c.Command)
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
func (a *App) targetForRoom(ctx context.Context, m *machine.Machine, name string) (*machine.Target, error) {
	targets, err := chosenTargets(m, name)
	switch {
	case err != nil:
		return nil, err
	case len(targets) == 1:
		return targets[0], nil
	case len(targets) == 0 || !a.Interactive:
		return nil, errhint.Do(Usagef("which target?"), "List them", action.ListTargets)
	}

	var choices []ask.Choice
	for _, t := range targets {
		c := ask.Choice{Value: t.Name, Name: t.Name, Icon: "disk"}
		if t.Space().Full() {
			c.Warning = "full"
		} else if len(machine.Forecast(t)) > 0 {
			c.Warning = "almost full"
		}
		choices = append(choices, c)
	}
	name, err = a.pick(ctx, "Where do you need room?", "", choices...)
	if err != nil {
		return nil, err
	}
	return m.Target(name)
}

func describeChoice(t *machine.Target, c room.Choice) RoomChoice {
	d := RoomChoice{Kind: c.Kind, Bytes: c.Bytes}
	if c.Kind == room.Path {
		d.Text = fmt.Sprintf("Remove %s from the backups", config.FolderName(c.Path))
		d.Warning = "All its versions on this target will be lost."
		d.Command = action.Purge.For(config.FolderName(c.Path)).With(action.Target(t.Name)).String()
		return d
	}

	args := []string{t.Name}
	var tags []string
	for _, s := range c.Snapshots {
		args = append(args, s.ID)
		tags = append(tags, s.Tags...)
	}
	d.Command = action.ForgetNow.For(args...).String()
	d.Warning = "Files and versions that are in no other backup will be lost."
	if c.Promised {
		d.Warning = "This may be the only copy of files that were changed or deleted recently."
	}

	n := len(c.Snapshots)
	last := c.Snapshots[n-1]
	computer := fmt.Sprintf("the other computer %q", last.Host)
	if len(c.Repo.Own(c.Snapshots)) == n {
		computer = fmt.Sprintf("the replaced computer %q", last.Host)
	}
	switch c.Kind {
	case room.Expired:
		d.Text = "Delete " + human.Count(n, "expired backup")
	case room.Hourly:
		d.Text = "Delete " + human.Count(n, "hourly backup")
		if t.Machine.Settings.Keep.Daily >= config.PromisedDays {
			d.Warning = "Files and versions that existed for less than a day may be lost."
		}
	case room.Old:
		d.Text = fmt.Sprintf("Delete %s older than %d days", human.Count(n, "backup"), config.PromisedDays)
	case room.OldKey:
		d.Text = fmt.Sprintf("Delete %s with an old key", human.Count(n, "backup"))
	case room.MachineOld:
		d.Text = fmt.Sprintf("Delete %s of %s", human.Count(n, "older backup"), computer)
	case room.Machine:
		d.Text = fmt.Sprintf("Delete %s of %s, including its last", human.Count(n, "backup"), computer)
		d.Warning = "Files that existed only on that computer will be lost."
	case room.Range:
		d.Text = fmt.Sprintf("Delete %s of %s, %s", human.Count(n, "backup"), last.Source, periodOf(c.Snapshots))
	}

	if len(tags) > 0 {
		slices.Sort(tags)
		d.Warning += fmt.Sprintf(" You have named this to keep it: %s.", human.And(slices.Compact(tags)))
	}
	return d
}

// periodOf describes the period that the snapshots span, as "from TIME to TIME". The snapshots must be sorted oldest
// first.
func periodOf(snapshots []*snapshot.Snapshot) string {
	times := []string{shownTime(snapshots[0].Time), shownTime(snapshots[len(snapshots)-1].Time)}
	return "from " + strings.Join(slices.Compact(times), " to ")
}

// chooseRoom lets the user pick one of the choices, and carries it out after a confirmation.
func (a *App) chooseRoom(ctx context.Context, t *machine.Target, summary string, choices []room.Choice) error {
	var shown []ask.Choice
	for i, c := range choices {
		d := describeChoice(t, c)
		detail := fmt.Sprintf("Frees about %s. %s", human.Size(d.Bytes), d.Warning)
		shown = append(shown, ask.Choice{Value: strconv.Itoa(i), Name: d.Text, Detail: detail, Icon: "trash"})
	}
	value, err := a.pick(ctx, "Make room", summary+" Nothing is deleted until you confirm.", shown...)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(shown, func(c ask.Choice) bool { return c.Value == value })
	if i < 0 {
		return fmt.Errorf("%q is not one of the choices", value)
	}

	c := choices[i]
	if c.Kind == room.Path {
		err = a.Purge(ctx, t.Machine, c.Path, PurgeOptions{Target: t.Name})
	} else {
		err = a.deleteForRoom(ctx, t, c)
	}
	if errors.Is(err, errDeclined) {
		return ask.ErrBack
	}
	if err == nil {
		a.next(advice.Do("If you need more", action.MakeRoom.For(t.Name)))
	}
	return err
}

var errDeclined = errhint.Reword(context.Canceled, "nothing was deleted")

// confirmDeletion returns errDeclined unless the user agrees.
func (a *App) confirmDeletion(ctx context.Context, title, text string) error {
	sure, err := a.sure(ctx, title+"\n"+text+" This cannot be undone.")
	if err == nil && !sure {
		return errDeclined
	}
	return err
}

// deleteForRoom deletes exactly the snapshots that the user has been shown, and frees their space.
func (a *App) deleteForRoom(ctx context.Context, t *machine.Target, c room.Choice) error {
	d := describeChoice(t, c)
	text := fmt.Sprintf("This deletes backups %s on %q and frees about %s. %s",
		periodOf(c.Snapshots), t.Name, human.Size(c.Bytes), d.Warning)
	if err := a.confirmDeletion(ctx, d.Text+"?", text); err != nil {
		return err
	}
	if err := requireNoAlert(t.Machine); err != nil {
		return err
	}

	ask.DisableBack(ctx)
	a.working("Making room")
	if err := c.Repo.Delete(ctx, c.Snapshots, func(*snapshot.Snapshot) bool { return true }); err != nil {
		return c.Repo.Explain(err)
	}
	freed, err := a.pruneNow(ctx, t, []*machine.Repository{c.Repo})
	if err != nil {
		return fmt.Errorf("the backups are deleted, but their space is not free yet: %w", err)
	}

	a.Done("%s", describeFreed(ctx, t, freed.gain()))
	a.tellProblems(checkup.Bucket(ctx, t))
	return a.useNewRoom(ctx, t)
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

// useNewRoom runs after space was freed on t. It resets the forecast of when t will be full, writes missing parity data
// and makes the service retry the backups that did not fit.
func (a *App) useNewRoom(ctx context.Context, t *machine.Target) error {
	if err := t.Update(func(s *machine.State) { s.Trend = machine.Trend{} }); err != nil {
		return fmt.Errorf("resetting the forecast of %q: %w", t.Name, err)
	}

	if t.State().Unprotected > 0 {
		repos, err := t.Repositories().Writable(ctx)
		if err != nil {
			return fmt.Errorf("adding parity on %q: %w", t.Name, err)
		}
		t.Parity().Complete(ctx, repos, parityLimit)
	}
	return a.ReloadService(ctx, t.Machine.Settings)
}

func (a *App) makeRoomFlow(ctx context.Context) error {
	m, err := a.OpenToWrite()
	if err != nil {
		return err
	}
	_, err = a.MakeRoom(ctx, m, "")
	return err
}
