package history

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"coffer/backup/choose"
	"coffer/backup/loss"
	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/backup/restore"
	"coffer/backup/tree"
	"coffer/internal/config"
	"coffer/internal/human"
)

// ErrNoLoss means that no large loss is open.
var ErrNoLoss = errors.New("no large loss of files is known")

// Recovered is the result of [History.RestoreLost].
type Recovered struct {
	Restored
	Sources []string `json:"folders"`          // that had a loss
	Garbled bool     `json:"garbled"`          // some files were unreadable, as if encrypted
	Others  []Others `json:"others,omitempty"` // after ransomware, and on a new machine
}

// ReplacedIn returns the folders "Replaced" that the restore has moved files to.
func (r *Recovered) ReplacedIn() (dirs []string) {
	for _, move := range r.Replaced {
		top, _, _ := strings.Cut(filepath.ToSlash(move.To), "/"+restore.Replaced+"/")
		if dir := filepath.Join(top, restore.Replaced); !slices.Contains(dirs, dir) {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

// Others counts the files of a folder that have changed during a loss, but do not look lost.
type Others struct {
	Files   int       `json:"files"`
	Since   time.Time `json:"since"`   // of the last good backup
	Command string    `json:"command"` // restores the folder from this backup
}

// String says how to get these files back.
func (o Others) String() string {
	have := "have"
	if o.Files == 1 {
		have = "has"
	}
	return fmt.Sprintf("%s %s changed since %s. If you want the earlier versions, too: %s",
		human.Count(o.Files, "other file"), have, human.When(o.Since, time.Now()), o.Command)
}

// lostPlan has the files of one loss that the disk still lacks, and the encrypted files that must move away.
type lostPlan struct {
	files       []loss.File
	noise       []loss.File
	top         string // the folder of the source on this machine
	destination destination
}

// route says where a lost file was, and where a restore writes it. With [RestoreOptions.To], neither path alone is
// unique.
type route struct{ from, to string }

func (p lostPlan) routeOf(f loss.File) route {
	return route{from: filepath.Join(p.top, f.Path), to: p.destination.pathOf(f.Path)}
}

// lostPart is one restore of lost files.
type lostPart struct {
	*loss.Selection
	destination destination
}

// RestoreLost puts back the files of the open losses, each in its newest version that is not garbled. It replaces only
// files that are empty or garbled, so later work stays. One [Undo] reverses it.
//
// It uses only Path, To, Discard and Progress of o. An empty Path means all folders in the settings. A result without
// an error may still have gaps. The error is [ErrNoLoss] if there is nothing to do.
func (h *History) RestoreLost(ctx context.Context, o RestoreOptions) (Recovered, error) {
	done := Recovered{Restored: Restored{Path: o.Path}}
	if visit := h.Target.Machine.Visit; visit != nil {
		done.Gaps = slices.Clone(visit.Gaps)
	}

	var plans []lostPlan
	var losses []lossOf
	for _, l := range h.lastLosses(o.Path) {
		// A removed source counts only if the user names a path, and its loss is open already. Otherwise, a new machine
		// would take all files of its last backup for lost, also those that the user deleted long ago.
		if h.removed(l.Source) && (o.Path == "" || !l.Open()) {
			continue
		}

		now := h.addInherited(&l)
		if !l.Open() {
			continue
		}

		plan, err := h.planLost(ctx, &l, now, o, &done)
		if err != nil {
			return done, err
		}
		plans = append(plans, plan)
		if slices.Contains(done.Sources, l.Source) {
			losses = append(losses, l)
		}
	}
	if len(done.Sources) == 0 {
		return done, ErrNoLoss
	}

	// After a gap or an interruption, the user will try again. No backup must close the loss before that.
	release := h.holdOpen(losses, o)
	err := h.writeLost(ctx, lostParts(plans, done.Garbled), o, &done.Restored)
	done.Gaps = report.Distinct(append(done.Gaps, FailedGaps(done.Failed)...))
	if err == nil && len(done.Gaps) == 0 {
		release()
	}
	return done, err
}

// holdOpen keeps losses open until all their files are back. release ends this for the losses that the restore o
// covers completely. Errors are only logged, because a full disk with the cache must not stop the restore.
func (h *History) holdOpen(losses []lossOf, o RestoreOptions) (release func()) {
	if o.To != "" || !h.ofThisMachine() {
		return func() {}
	}

	m := h.Target.Machine
	for _, l := range losses {
		if err := m.LossCache().BeginRestore(l.Notice, l.present.Order()); err != nil {
			m.Log.Warn("a backup may close the loss before its last files are back", zap.Error(err))
		}
	}

	return func() {
		for _, l := range losses {
			if l.partial {
				continue
			}
			if err := m.LossCache().EndRestore(l.Notice); err != nil {
				m.Log.Warn("the loss stays open while any of its files is missing", zap.Error(err))
			}
		}
	}
}

// ofThisMachine reports whether this machine is set up, and the user has not selected a machine by its name.
func (h *History) ofThisMachine() bool { return h.from.Host == "" && h.Target.Machine.Visit == nil }

// removed reports whether the user has taken a source out of this machine's settings.
func (h *History) removed(source string) bool {
	m := h.Target.Machine
	listed := slices.ContainsFunc(m.Settings.Folders, func(f config.Folder) bool { return f.Name == source })
	return !listed && h.ofThisMachine()
}

// addInherited extends the loss l to the files that were never restored after this machine replaced an earlier one. It
// widens l to the last backup of that machine, if no backup of this machine has compared the folder with it yet.
//
// It returns the backup that stands for the files on this machine now. This backup is empty if this machine has made
// none yet.
func (h *History) addInherited(l *lossOf) loss.Side {
	now := h.side(l.present.Snapshot)
	if !h.ofThisMachine() {
		return now
	}

	memory := h.Repository(now.Snapshot)
	earlier := slices.DeleteFunc(reachable(l.backups), func(b choose.Backup) bool { return memory.Made(b.Snapshot) })
	for _, b := range choose.Present(earlier, time.Time{}) {
		if !memory.Inherited(b.Snapshot) {
			continue
		}
		l.Include(b.Order())
		// The present backup is still that of the earlier machine, so all its files count as missing here.
		if b.Snapshot == now.Snapshot {
			return now.Empty()
		}
	}
	return now
}

// planLost returns the plan for one loss. It finds the lost files below o.Path, and selects those that the disk
// still lacks. It adds what the user must know to done. The backup now is the result of [History.addInherited].
// It also sets l.partial.
func (h *History) planLost(
	ctx context.Context, l *lossOf, now loss.Side, o RestoreOptions, done *Recovered,
) (lostPlan, error) {
	found, gaps, err := h.findLost(ctx, *l, now)
	if err != nil {
		return lostPlan{}, err
	}

	// A backup from before the end of the loss cannot show which files are missing.
	if len(gaps) == 0 && l.present.Order().Before(l.To) && int64(len(found.Lost)) < l.Files {
		gaps = append(gaps, l.offlineGap(l.backups[len(l.backups)-1].Offline))
	}

	all := len(found.Lost) + len(found.Along)
	found = found.Below(l.inside(o.Path))
	l.partial = len(found.Lost)+len(found.Along) < all

	// A loss that does not concern the path of the user is not reported.
	if len(found.Lost)+len(found.Along)+len(gaps) == 0 && o.Path != "" {
		return lostPlan{}, nil
	}

	done.Sources = append(done.Sources, l.Source)
	done.Garbled = done.Garbled || l.Garbled
	done.Gaps = slices.Concat(done.Gaps, gaps, h.unseenGaps(l.present.Snapshot, o))

	dest, err := l.destination(o, found)
	if err != nil {
		return lostPlan{}, err
	}
	folder := filepath.Join(l.present.Top, dest.inside)
	if o.Path == "" {
		o.Path = folder
	}

	files, systemGaps := h.withoutSystem(slices.Concat(found.Lost, found.Along), dest, o)
	done.Gaps = append(done.Gaps, systemGaps...)

	files, older, failed := dest.missing(files, l.Garbled)
	files, packed := dest.withoutPackedRefs(files, l.present.Time)
	files, linked := dest.withoutLinked(files)
	files = append(files, dest.unfinishedDirs(slices.Concat(found.Lost, found.Along, found.Awaited))...)
	done.Failed = slices.Concat(done.Failed, failed, packed, linked)
	if len(older) > 0 {
		dir := filepath.Join(l.present.Top, loss.Found{Lost: older}.Dir())
		done.Gaps = append(done.Gaps, report.Gap{
			Kind: "older",
			Text: fmt.Sprintf("Your backups have newer versions of %s in %s. The versions here stay.",
				human.Count(len(older), "file"), config.FolderName(dir)),
			Hint: "To replace them: " + h.command(o, dir, older[0].In.Snapshot) +
				"\nTo keep them: coffer backup --accept",
		})
	}

	// After ransomware, or on a new machine, the user may also want the earlier versions of files that look intact.
	if found.Edited > 0 && (l.Garbled || l.Absent) && dest.inside == "/" && len(systemGaps) == 0 {
		good := found.LastGood.Snapshot
		done.Others = append(done.Others,
			Others{Files: found.Edited, Since: good.Time, Command: h.command(o, folder, good)})
	}

	// Encrypted files may have replaced the lost ones under other names. Select only those that the disk still has.
	noise := slices.DeleteFunc(found.Noise, func(f loss.File) bool {
		return !looksEncrypted(dest.pathOf(f.Path)) || dest.behindLink(f.Path)
	})
	return lostPlan{files: files, noise: noise, top: l.present.Top, destination: dest}, nil
}

// lostParts returns the restores for the plans. If one source is inside another, both may have lost the same file. Only
// its best version is restored.
func lostParts(plans []lostPlan, ransomware bool) (parts []lostPart) {
	best := make(map[route]*loss.File)
	for _, p := range plans {
		for i, f := range p.files {
			r := p.routeOf(f)
			if best[r] == nil || isBetter(f, *best[r], ransomware) {
				best[r] = &p.files[i]
			}
		}
	}

	for _, p := range plans {
		var files []loss.File
		for _, f := range p.files {
			if f.In.Source == best[p.routeOf(f)].In.Source {
				files = append(files, f)
			}
		}
		for _, s := range loss.Select(files, p.noise) {
			parts = append(parts, lostPart{Selection: s, destination: p.destination})
		}
	}
	return parts
}

// isBetter compares two versions of a file. It prefers the later backup. But after ransomware, a version that looks
// encrypted comes last.
func isBetter(f, other loss.File, ransomware bool) bool {
	if ransomware && f.Noise() != other.Noise() {
		return other.Noise()
	}
	return f.In.Order().After(other.In.Order())
}

// destination says where the files of a source go.
type destination struct {
	inside string // a directory of the backups
	dir    string // the folder that gets its content
}

// destination returns where the restore o writes the lost files. They get the same paths as in a restore of o.Path.
func (l lossOf) destination(o RestoreOptions, found loss.Found) (destination, error) {
	top := l.present.Top
	if o.To == "" && !filepath.IsAbs(top) {
		return destination{}, fmt.Errorf("%s: %w", l.Source, ErrForeignPath)
	}
	if o.To == "" {
		return destination{inside: "/", dir: top}, nil
	}

	// If the path is itself a lost file, it goes directly into o.To. A folder keeps its name below o.To.
	inside := l.inside(o.Path)
	if slices.ContainsFunc(slices.Concat(found.Lost, found.Along), func(f loss.File) bool { return f.Path == inside }) {
		return destination{inside: path.Dir(inside), dir: o.To}, nil
	}

	folder := filepath.Join(top, inside)
	if o.Path == "" {
		o.Path = folder
	}
	return destination{inside: inside,
		dir: filepath.Join(o.folderFor(folder), osfs.FitPath(filepath.Base(folder)))}, nil
}

// pathOf returns the path on this machine for a path of the backups.
func (d destination) pathOf(name string) string {
	if d.inside != "/" {
		name = name[len(d.inside):]
	}
	return filepath.Join(d.dir, name)
}

// missing returns those of files that are not on the disk, or only empty or garbled. It looks at the disk, which may be
// ahead of the last backup. older are the files of kind [loss.Absent] that the disk has in an older version. With
// ransomware, each file that now looks encrypted counts as garbled, unless its backup looks so, too.
func (d destination) missing(
	files []loss.File, ransomware bool,
) (missing, older []loss.File, failed []report.FileError) {
	for _, f := range files {
		name := d.pathOf(f.Path)
		info, err := os.Lstat(name)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			missing = append(missing, f)
		case err != nil:
			failed = append(failed, report.FileError{Path: name, Err: errors.Unwrap(err).Error()})
		case !info.Mode().IsRegular() || f.Size() == 0:
			// It is back, or the user has put something else there.
		case info.Size() == 0:
			missing = append(missing, f)
		case (ransomware || f.Kind == loss.Garbled) && !f.Noise() && looksEncrypted(name):
			missing = append(missing, f)
		case f.Kind == loss.Absent && loss.Older(tree.Time{Sec: info.ModTime().Unix()}, f.Mtime):
			older = append(older, f)
		}
	}
	return missing, older, failed
}

// withoutPackedRefs returns files without the refs that Git may have packed since a time, and an error for each of
// these. The old file of such a ref would hide new commits. But Git also rewrites packed-refs with its old lines, so
// only the user can tell which version is newer.
func (d destination) withoutPackedRefs(
	files []loss.File, since time.Time,
) (rest []loss.File, failed []report.FileError) {
	const cause = "it might hide newer commits in packed-refs; to compare them, restore this file with --to DIR"
	for _, f := range files {
		project, ref, isRef := strings.Cut(f.Path, "/.git/refs/")
		gitDir := project + "/.git"

		// A copy of only some refs has no .git around it.
		if !isRef || len(gitDir) < len(d.inside) {
			rest = append(rest, f)
			continue
		}

		packed, err := packedSince(d.pathOf(gitDir), "refs/"+ref, since)
		switch {
		case err != nil:
			failed = append(failed, report.FileError{Path: d.pathOf(f.Path), Err: err.Error()})
		case packed:
			failed = append(failed, report.FileError{Path: d.pathOf(f.Path), Err: cause})
		default:
			rest = append(rest, f)
		}
	}
	return rest, failed
}

// packedSince reports whether the file packed-refs in gitDir has changed since a time, and lists ref. A restored file
// does not count, because it has its old time. See gitrepository-layout(5).
func packedSince(gitDir, ref string, since time.Time) (bool, error) {
	name := filepath.Join(gitDir, "packed-refs")
	info, err := os.Stat(name)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil || !info.ModTime().After(since) {
		return false, err
	}

	lines, err := os.ReadFile(name)
	return bytes.Contains(lines, []byte(" "+ref+"\n")), err
}

// unfinishedDirs returns the directories at and above files to which an interrupted restore has not given their
// attributes. Only Path and In are set.
func (d destination) unfinishedDirs(files []loss.File) (dirs []loss.File) {
	seen := map[string]bool{d.inside: true, "/": true}
	for _, f := range files {
		for name := f.Path; !seen[name]; name = path.Dir(name) {
			seen[name] = true
			if restore.Unfinished(d.pathOf(name)) && !d.behindLink(name) {
				dirs = append(dirs, loss.File{Gone: loss.Gone{Path: name}, In: f.In})
			}
		}
	}
	return dirs
}

// withoutLinked returns the files that are not behind a symlink, and an error for each other file.
func (d destination) withoutLinked(files []loss.File) (rest []loss.File, failed []report.FileError) {
	const cause = "a link has replaced a folder above it; remove the link, or add --to DIR"
	for _, f := range files {
		if d.behindLink(f.Path) {
			failed = append(failed, report.FileError{Path: d.pathOf(f.Path), Err: cause})
		} else {
			rest = append(rest, f)
		}
	}
	return rest, failed
}

// behindLink reports whether a symlink has replaced a directory above a path of the backups. A restore of this path
// would move the symlink away, and so hide the files that are back already.
func (d destination) behindLink(name string) bool {
	for dir := path.Dir(name); len(dir) > len(d.inside); dir = path.Dir(dir) {
		info, err := os.Lstat(d.pathOf(dir))
		if err == nil && info.Mode().Type() == fs.ModeSymlink {
			return true
		}
	}
	return false
}

// looksEncrypted reports whether a file on the disk looks encrypted. A file that cannot be read does not, so it stays,
// and the next backup reports it.
func looksEncrypted(name string) bool {
	info, err := os.Lstat(name)
	if err != nil || !info.Mode().IsRegular() || osfs.InCloud(name) {
		return false
	}
	f, err := os.Open(name)
	if err != nil {
		return false
	}
	defer f.Close()

	head, err := io.ReadAll(io.LimitReader(f, tree.NoiseSample))
	return err == nil && tree.IsNoise(head)
}

// writeLost runs the restores, so that one undo reverses all of them.
func (h *History) writeLost(ctx context.Context, parts []lostPart, o RestoreOptions, done *Restored) error {
	m := h.Target.Machine
	command := rand.Text()
	for i, p := range parts {
		r := restore.Options{
			To:       p.destination.dir,
			Skip:     p.Skip,
			Aside:    p.Aside,
			Merge:    true,
			Discard:  o.Discard,
			Own:      append(m.Settings.Own(), m.File),
			Record:   undoFile(m),
			Command:  command,
			More:     i < len(parts)-1,
			Progress: o.Progress,

			// The next run skips each file that exists, so a power cut must leave none with zeros.
			SyncEach: true,
		}
		if p.destination.inside != "/" {
			r.Paths = []string{p.destination.inside}
			r.Strip = true
		}

		in := h.holder(p.In.Snapshot)
		release := in.Target.Hold()
		written, err := in.Repo(p.In.Snapshot).Restore(ctx, p.In.Snapshot, r)
		release()
		done.add(restoredOf(written))
		if err != nil {
			return err
		}
	}
	return nil
}
