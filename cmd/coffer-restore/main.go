//go:build !js

package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/term"

	"coffer/app/getkey"
	"coffer/backup/choose"
	"coffer/backup/osfs"
	"coffer/backup/policy"
	"coffer/backup/report"
	"coffer/backup/restore"
	"coffer/internal/ask"
	"coffer/internal/collector"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/internal/secret"
	"coffer/internal/subpath"
	"coffer/keyring"
	"coffer/seal"
	"coffer/upstream"
	"coffer/upstream/folder"
)

const usage = `Usage: coffer-restore [flags] [DIR]

Restore all backups on this disk into the folder DIR.`

func main() {
	collector.Tune()
	r := restorer{in: bufio.NewScanner(os.Stdin), interactive: term.IsTerminal(int(os.Stdin.Fd()))}
	err := r.run(context.Background())
	if err != nil {
		sayError(err)
	}

	// Otherwise, the window may close before the user has read the result.
	if r.interactive {
		_, _ = r.ask("Press Enter to close. ")
	}
	if err != nil {
		os.Exit(1)
	}
}

// restorer is one run of the program.
type restorer struct {
	in          *bufio.Scanner
	interactive bool // a user can answer questions
}

// run parses the flags, gets the key, and restores all backups on the disk.
func (r *restorer) run(ctx context.Context) error {
	from := flag.String("from", "", "`FOLDER` that contains the backups (default: this program's folder)")
	paper := flag.String("paper-key", "", "read the paper key from this `FILE`")
	flag.Usage = func() {
		fmt.Fprintln(flag.CommandLine.Output(), usage)
		flag.PrintDefaults()
	}
	flag.Parse()

	if *from == "" {
		program, err := os.Executable()
		if err != nil {
			return err
		}
		*from = filepath.Dir(program)
	}
	backend, err := folder.Open(*from)
	if err != nil {
		return fmt.Errorf("there are no backups in %s. Specify their folder with -from FOLDER: %w", *from, err)
	}
	defer backend.Close()

	var repaired atomic.Bool
	backend.OnRepair(func(string) { repaired.Store(true) })
	defer func() {
		if repaired.Load() {
			say("! This disk has damaged sectors. It may be failing, so replace it.")
		}
	}()

	public, err := keyring.ReadPublic(ctx, backend)
	if err != nil {
		return err
	}
	say("This disk has backups%s.", public.Profile.OfHost())
	if numbered, _ := fs.Glob(os.DirFS(filepath.Join(*from, "..")), "coffer-[0-9]*/repo"); len(numbered) > 0 {
		say("The disk is shared. For the backups of another computer, run the program in that computer's folder.")
	}

	keys, err := r.keys(ctx, backend, public, *paper)
	if err != nil {
		return err
	}
	all, err := openBackups(ctx, backend, keys...)
	if err != nil {
		return err
	}
	return r.restore(ctx, all, flag.Arg(0))
}

// keys reads the paper key from a file, or asks for a key.
func (r *restorer) keys(ctx context.Context, b upstream.Backend, public keyring.Public, file string) ([]seal.Key, error) {
	if file == "" {
		return r.askKeys(ctx, b, public)
	}

	text, err := secret.ReadTextFile(file)
	if err != nil {
		return nil, err
	}
	key, err := keyring.ParsePaper(text)
	return []seal.Key{key}, err
}

// askKeys asks for a key of the backups in b.
func (r *restorer) askKeys(ctx context.Context, b upstream.Backend, public keyring.Public) (keys []seal.Key, err error) {
	d := &getkey.Dialog{Public: public}
	d.Frontend = &ask.Terminal{
		Out:        os.Stdout,
		ReadLine:   func(_ context.Context, prompt string) (string, error) { return r.ask(prompt) },
		ReadHidden: func(_ context.Context, prompt string) (string, error) { return askSecret(prompt) },
		ShowError:  sayError,
	}
	d.Verify = func(key seal.Key) error {
		_, _, err := keyring.Open(ctx, b, key)
		return err
	}

	err = ask.Steps(ctx, ask.Step{Run: func(ctx context.Context) (err error) {
		keys, err = d.Keys(ctx)
		return err
	}})
	return keys, err
}

// restore writes each backed-up folder to MACHINE/PATH inside the destination directory. Versions from before a mass
// deletion or ransomware attack go under "Earlier files", and newer versions found in other snapshots under "Newer
// files". It returns an error if a file was not written, or if files may be missing or outdated.
func (r *restorer) restore(ctx context.Context, all diskContents, to string) error {
	to, err := r.destination(to)
	if err != nil {
		return err
	}

	failed := 0
	for _, s := range all.saved {
		unwritten, err := r.restoreFolder(ctx, s, to)
		if err != nil {
			return err
		}
		failed += unwritten
	}

	unwritten, err := restoreEarlier(ctx, all, to)
	if err != nil {
		return err
	}
	failed += unwritten

	for _, text := range slices.Concat(all.notes, all.gaps) {
		say("! %s", text)
	}
	if err := restoreNewer(ctx, all, to); err != nil {
		return err
	}

	if all.needsUpgrade {
		err := errors.New("these are older files. The newest backup needs a newer coffer")
		return errhint.With(err, fmt.Sprintf("The older files are in %s.", to))
	}
	if failed > 0 {
		return fmt.Errorf("%s could not be restored; the others are in %s", human.Count(failed, "file"), to)
	}
	if len(all.gaps) > 0 {
		err := fmt.Errorf("your files are in %s, but some may be missing or old", to)
		return errhint.With(err, "If there is another disk, try that one, too.")
	}
	say("✓ Your files are in %s.", to)
	return nil
}

// destination returns the absolute path of the folder to restore into. If its argument is empty, it prompts for a
// folder and suggests ~/Restored.
func (r *restorer) destination(given string) (string, error) {
	if given != "" {
		return filepath.Abs(given)
	}

	home, err := os.UserHomeDir()
	if err != nil {
		return "", err
	}
	usual := filepath.Join(home, "Restored")
	typed, err := r.ask(fmt.Sprintf("Your files will be in %s. Press Enter, or type another folder: ", usual))
	if err != nil {
		return "", err
	}

	// No shell expands this answer. A folder with the name "~" would invite a fatal "rm -r ~".
	if typed == "~" || strings.HasPrefix(filepath.ToSlash(typed), "~/") {
		typed = filepath.Join(home, typed[1:])
	}
	return filepath.Abs(cmp.Or(typed, usual))
}

// restoreFolder restores the backed-up folder s inside the destination directory and prints the outcome. It returns
// the number of files that it could not write.
func (r *restorer) restoreFolder(ctx context.Context, s savedFolder, to string) (failed int, err error) {
	name := s.Source
	if name == "~" {
		name = "The home folder"
	}
	say("%s on %s, saved %s: %s, %s", name, s.machine, human.When(s.Time, time.Now()),
		human.Count(s.Stats.Files, "file"), human.Size(s.Stats.Bytes))

	result, err := s.repo.Restore(ctx, s.Snapshot, restore.Options{
		To:       s.destIn(to),
		Skip:     s.selection.Skips,
		Progress: r.progress(),
	})
	r.eraseProgress()
	if err != nil {
		return 0, err
	}

	say("  Restored to %s", s.destIn(to))
	sayProblems(result)
	for _, renamed := range result.Renamed {
		dir, name := path.Split(renamed.Path)
		say(`! "%s" in %s is now called %s, because the disk does not allow its name.`,
			name, filepath.Clean(dir), renamed.Name)
	}
	return len(result.Failed), nil
}

// destIn returns the directory into which s is restored: dir, followed by the machine's name and the folder's original
// path.
func (s savedFolder) destIn(dir string) string {
	return filepath.Join(dir, osfs.EscapePath(s.machine), osfs.EscapePath(s.TopDir()))
}

// sayProblems prints the files that could not be restored, and where conflicting files were moved.
func sayProblems(result report.Report) {
	// One bad sector can affect thousands of files.
	const maxDamaged = 10
	damaged := 0
	for _, f := range result.Failed {
		if f.Cause == report.CauseDamaged {
			damaged++
		}
		if f.Cause != report.CauseDamaged || damaged <= maxDamaged {
			say("✗ %s: %s", filepath.FromSlash(f.Path), f.Err)
		}
	}
	if damaged > maxDamaged {
		say("✗ %d more files or folders are damaged in the backup.", damaged-maxDamaged)
	}
	for _, note := range report.UnstableNotes(result.Unstable...) {
		say("! %s", note.Text)
	}
	for _, folder := range result.KeptIn.Folders() {
		say("! %s here differed from the backup and moved to %s.",
			human.Count(result.KeptIn[folder], "file"), filepath.FromSlash(folder))
	}
}

// extraCopyIn returns the destination below root for an additional copy of s. The copy of an enclosing folder may have
// put a symlink in the way, which could lead anywhere, so in that case root gets a number, as in "Earlier files 2".
func (s savedFolder) extraCopyIn(root string) string {
	numbered := root
	for n := 2; crossesLink(numbered, s.destIn(numbered)); n++ {
		numbered = fmt.Sprintf("%s %d", root, n)
	}
	return s.destIn(numbered)
}

// crossesLink reports whether dir, or one of its parents below root, is a symlink.
func crossesLink(root, dir string) bool {
	for ; len(dir) > len(root); dir = filepath.Dir(dir) {
		if _, err := os.Readlink(dir); err == nil {
			return true
		}
	}
	return false
}

// restoreEarlier restores the snapshots from before a suspected ransomware attack or mass deletion. They go into a
// separate "Earlier files" folder, because the owner may have encrypted or deleted the files on purpose. It returns
// the number of files that it could not write.
func restoreEarlier(ctx context.Context, all diskContents, to string) (failed int, err error) {
	copies := make(map[int]int) // by folder
	for _, e := range all.earlier {
		// A folder has several earlier states if, for example, two disks went missing at different times.
		root := filepath.Join(to, "Earlier files")
		copies[e.folder]++
		if n := copies[e.folder]; n > 1 {
			root += fmt.Sprintf(" (%d)", n)
		}

		dir := all.saved[e.folder].extraCopyIn(root)
		result, err := e.repo.Restore(ctx, e.Snapshot, restore.Options{To: dir})
		if err != nil {
			return failed, fmt.Errorf("restoring the earlier files of %s: %w", e.Source, err)
		}
		sayProblems(result)
		failed += len(result.Failed)
		say("! %s", e.text)
		say("  The folder as it was before is in %s.", dir)
	}
	return failed, nil
}

// restoreNewer handles the paths whose newest files are not in the snapshot chosen for the restore. It restores a second
// copy of each under "Newer files", from the snapshot that has them. This is automatic because the user cannot select
// snapshots in this program.
func restoreNewer(ctx context.Context, all diskContents, to string) error {
	for _, s := range all.saved {
		for i, g := range s.others {
			// Copies of the same path must not replace each other.
			root := filepath.Join(to, "Newer files")
			overlaps := func(earlier choose.Gap) bool { return policy.Overlap(earlier.Path, g.Path) }
			if slices.ContainsFunc(s.others[:i], overlaps) {
				root += fmt.Sprintf(" (%d)", i+1)
			}

			// The other snapshot may be one of an enclosing folder.
			top, _ := g.Other.SnapshotPath(s.selection.Path)
			name, _ := g.Other.SnapshotPath(g.Path)
			dir := s.extraCopyIn(root)
			options := restore.Options{To: dir, Paths: []string{top}, Strip: true, Skip: skipOutside(name)}
			result, err := repoOf(g.Other).Restore(ctx, g.Other.Snapshot, options)
			if err != nil {
				return fmt.Errorf("restoring the newer files of %s: %w", s.Source, err)
			}
			sayProblems(result)
			say("  The newer files of %s are in %s.", s.Source, dir)
		}
	}
	return nil
}

// skipOutside returns a filter for [restore.Options.Skip] that leaves only the path name and the directories above it.
func skipOutside(name string) func(string, bool) bool {
	return func(other string, _ bool) bool {
		other = path.Join("/", other)
		return !subpath.Within(name, other) && !subpath.Within(other, name)
	}
}

const progressWidth = 50

// progress returns a function that shows how much is restored, or nil without a terminal.
func (r *restorer) progress() func(report.Progress) {
	if !r.interactive {
		return nil
	}
	return func(p report.Progress) {
		text := fmt.Sprintf("  %s, %s restored so far", human.Count(p.Files, "file"), human.Size(p.Bytes))
		fmt.Printf("\r%-*s", progressWidth, text)
	}
}

func (r *restorer) eraseProgress() {
	if r.interactive {
		fmt.Printf("\r%*s\r", progressWidth, "")
	}
}

// say prints a line, sanitizing it because file names come from the backups.
func say(format string, args ...any) { fmt.Println(human.Line(fmt.Sprintf(format, args...))) }

// sayError writes an error, and what to do about it.
func sayError(err error) {
	say("%s", strings.TrimSpace("✗ "+human.Sentence(err.Error())+" "+errhint.Of(err).Join(" ")))
}

// ask reads a line.
func (r *restorer) ask(prompt string) (string, error) {
	fmt.Print(prompt)
	if !r.in.Scan() {
		return "", errors.Join(r.in.Err(), io.ErrUnexpectedEOF)
	}
	return strings.TrimSpace(r.in.Text()), nil
}

// askSecret reads a line without showing it.
func askSecret(prompt string) (string, error) {
	fmt.Print(prompt)
	defer fmt.Println()
	typed, err := term.ReadPassword(int(os.Stdin.Fd()))
	return string(typed), err
}
