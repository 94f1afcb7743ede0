package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"coffer/app"
	"coffer/app/op"
	"coffer/daemon"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/machine"
)

func (c *cli) statusCommand() *cobra.Command {
	var full, report bool
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show whether everything is backed up and what needs attention",
		Long: `Show whether everything is backed up. Exits with status 1 if something needs attention; an
unplugged disk does not count as a problem.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if report && c.json {
				return refuseJSON("--report")
			}

			m, err := c.session.Open()
			if err != nil && report {
				// The error may contain paths, so it is not a part of the report.
				fmt.Fprint(c.out, minimalReport(err))
			}
			if err != nil {
				return err
			}
			return c.status(cmd.Context(), m, full || report, report)
		},
	}
	cmd.Flags().BoolVar(&full, "full", false, "also check the targets, the vault and this computer")
	cmd.Flags().BoolVar(&report, "report", false, "print diagnostics for a bug report, without names, paths or secrets")
	return cmd
}

// statusResult is the output of "status" with --json.
type statusResult struct {
	OK       bool                  `json:"ok"` // false: something needs attention
	Text     string                `json:"text"`
	Problems problem.List          `json:"problems"`         // the worst first
	Passed   problem.List          `json:"passed,omitempty"` // checks that have found nothing, mostly with --full
	Folders  []daemon.FolderStatus `json:"folders"`
	Targets  []target              `json:"targets"`
	Service  *daemon.Status        `json:"service" jsonschema:"nullable"` // null: it does not run
}

// status implements "coffer status", and returns [errAttention] if the status is bad. If report is true, it prints a
// bug report instead, and neither problems nor a service that hangs cause an error.
func (c *cli) status(ctx context.Context, m *machine.Machine, full, report bool) error {
	s, err := app.ReadStatus(ctx, m, full)
	if report && ctx.Err() == nil {
		_, err := io.WriteString(c.out, bugReport(m, s, err))
		return err
	}
	if err != nil {
		return err
	}

	result := statusOf(m, s)
	if c.json {
		err = c.printJSON(result)
	} else {
		err = c.printStatus(m, s)
	}
	if err == nil && !result.OK {
		err = errAttention
	}
	return err
}

func statusOf(m *machine.Machine, s app.Status) statusResult {
	result := statusResult{
		OK:       s.Headline.Level() != daemon.Bad,
		Text:     verdictText(s.Headline),
		Problems: s.Problems,
		Passed:   s.Passed,
		Folders:  s.Folders,
	}
	for _, t := range m.Targets() {
		result.Targets = append(result.Targets, targetOf(t))
	}
	if s.Running {
		result.Service = &s.Status
	}
	return result
}

// verdictText returns the headline with its sign, followed by a line for each step of its advice.
func verdictText(h daemon.Headline) string {
	text := h.Symbol() + " " + h.String()
	for _, step := range h.Hint {
		text += "\n  " + step.String()
	}
	return text
}

// printStatus prints the verdict, the folders, the targets, the S3 gateway and the other problems.
func (c *cli) printStatus(m *machine.Machine, s app.Status) error {
	fmt.Fprintf(c.out, "%s\n\n", human.Printable(verdictText(s.Headline)))

	t := c.table()
	for _, f := range s.Folders {
		fmt.Fprintf(t, "  %s\t%s\n", human.Line(f.Name), folderLine(f, s.Running))
	}

	fmt.Fprintln(t)
	for _, x := range s.Targets {
		fmt.Fprintf(t, "  %s\t%s\t%s\t%s\n", human.Line(x.Name), x.Kind, x.LastBackupText(), targetState(x))
		if x.RotationProgress != "" {
			fmt.Fprintf(t, "  %s\t\t%s\n", human.Line(machine.NewKeyName(x.Name)), human.Line(x.RotationProgress))
		}
	}

	if line := endpointLine(s, &m.Settings.S3); line != "" {
		fmt.Fprintf(t, "\n  %s\n", human.Line(line))
	}
	if health := s.EndpointHealth; health != nil && health.Contents() != "" {
		fmt.Fprintf(t, "  It stores %s at %q.\n", health.Contents(), human.Line(health.Target))
	}
	if health := s.EndpointHealth; health != nil && health.PublicNotice() != "" {
		fmt.Fprintf(t, "  %s\n", health.PublicNotice())
	}
	if health := s.EndpointHealth; health != nil && health.Certificate != nil && health.Error == "" {
		fmt.Fprintf(t, "  Its certificate is valid until %s.\n", human.Until(health.Certificate.Expires, time.Now()))
	}
	if health := s.EndpointHealth; health != nil && len(health.BackupAdvice()) > 0 {
		fmt.Fprintf(t, "  ○ %s\n", health.BackupAdvice().Line())
	}
	c.printProblems(t, slices.Concat(s.OtherProblems(), s.Passed))
	return t.Flush()
}

// targetState describes the space and the availability of a target. It also mentions a failed backup, which becomes a problem
// only after an hour. Until then, any other problem displaces it from the headline.
func targetState(t daemon.TargetStatus) string {
	parts := []string{t.SpaceText(), t.AvailabilityText()}
	if t.Online && slices.ContainsFunc(t.Backups, func(b daemon.BackupStatus) bool { return b.Failures > 0 }) {
		parts = append(parts, "the last backup failed")
	}
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), ", ")
}

// folderLine describes the last backup of f. While the service runs, the headline says how recent it is.
func folderLine(f daemon.FolderStatus, running bool) string {
	line := human.Size(f.Bytes)
	switch {
	case f.Unplugged:
		line = "not plugged in"
	case f.Missing:
		line = "missing"
	case f.Saved.IsZero():
		line = "not backed up yet"
	}
	if f.InCloud > 0 {
		line += fmt.Sprintf(", without %s only in the cloud", human.Count(f.InCloud, "file"))
	}
	if !running && !f.Saved.IsZero() {
		line += ", last backed up " + human.Ago(f.Saved, time.Now())
	}
	return line
}

// endpointLine describes the S3 gateway. It returns "" if the gateway is off.
func endpointLine(s app.Status, s3 *config.S3) string {
	switch {
	case !s.Running && s3.Listen != "":
		return "The S3 gateway is not running."
	case s.EndpointHealth == nil:
		return ""
	case s.Endpoint == "":
		return human.Sentence(fmt.Sprintf("The S3 gateway %v", s.EndpointHealth))
	}
	return human.Sentence(fmt.Sprintf("The S3 gateway at %s %v", s.Endpoint, s.EndpointHealth))
}

// printProblems lists the results of checks below a table.
func (c *cli) printProblems(w io.Writer, all problem.List) {
	for i, p := range all {
		if i == 0 {
			fmt.Fprintln(w)
		}
		fmt.Fprintf(w, "  %s %s\n", op.ToneOf(p).Mark(), human.Line(p.Text))
		for _, step := range p.Hint {
			fmt.Fprintf(w, "    %s\n", step.String())
		}
	}
}
