package machine

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"coffer"
	"coffer/internal/action"
	"coffer/internal/disk"
	"coffer/internal/durable"
	"coffer/internal/safepath"
	"coffer/keyring"
	"coffer/upstream/open"
)

// readmeFile is the README in a target's folder. If the folder contains restore programs, it also describes them
// and states their version.
const readmeFile = "READ ME.txt"

var readmeText = `BACKUPS

This folder contains encrypted backups. Nobody can read them without their owner's key.
Do not change or delete anything here.

If you found this disk, please give it back. There is nothing on it for you.

If the backups are yours: install coffer on any computer, open it, and choose "Get my files back".
In a terminal, type "` + action.Recover.String() + `".
Have your recovery sheet ready, or the password if you use one.
` + homePageText()

// homePageText returns the paragraph that points to the project's home page, if there is one.
func homePageText() string {
	if coffer.Address == "" {
		return ""
	}
	return "\ncoffer is at " + coffer.Address + "\n"
}

// writeReadme writes "READ ME.txt" to the target's folder, unless it exists, and copies the installed format
// specifications there. It only logs errors, because the backups do not need these files.
func (t *Target) writeReadme(ctx context.Context) {
	dir := t.Dir()
	if dir == "" {
		return
	}

	err := t.guard.Do(ctx, func() error {
		readme := filepath.Join(dir, readmeFile)
		if !disk.Exists(readme) {
			if err := durable.WriteFile(readme, []byte(readmeText), 0o600); err != nil {
				return err
			}
		}

		from := installedWith(specificationFolder)
		if from == "" {
			return nil
		}
		return copySpecification(filepath.Join(from, specificationFolder), filepath.Join(dir, specificationFolder))
	})
	if err != nil {
		t.Machine.Log.Warn("could not write the README or the specification",
			zap.String("target", t.Name), zap.Error(err))
	}
}

// ProgramsDir returns the folder of this installation that contains the restore programs, or "".
func ProgramsDir() string { return installedWith(readmeFile) }

// installedWith returns the directory that contains the named file shipped with coffer, or "" if it is not found. It
// searches ../lib/coffer/restore and ./restore, relative to the executable.
func installedWith(name string) string {
	program, err := os.Executable()
	if err == nil {
		program, err = filepath.EvalSymlinks(program)
	}
	for _, dir := range []string{"../lib/coffer/restore", "restore"} {
		dir = filepath.Join(filepath.Dir(program), dir)
		if err == nil && disk.Exists(filepath.Join(dir, name)) {
			return dir
		}
	}
	return ""
}

// RestorePrograms are the copies of coffer-restore next to the backups on a disk.
type RestorePrograms struct{ target *Target }

// RestorePrograms returns a handle for managing the copies of coffer-restore on the target. The copies need not exist
// yet.
func (t *Target) RestorePrograms() RestorePrograms { return RestorePrograms{t} }

// Applicable reports whether it makes sense to copy the restore programs to the target, which requires that they are installed
// here and that other operating systems can read the disk.
func (p RestorePrograms) Applicable() bool {
	return ProgramsDir() != "" && p.target.Online() && isPortable(p.target.Dir())
}

// isPortable reports whether dir exists, and other systems can read its disk.
func isPortable(dir string) bool { return disk.Exists(dir) && disk.WhyNotPortable(dir) == "" }

// Add copies the restore programs next to the backups. [RestorePrograms.Applicable] must be true.
func (p RestorePrograms) Add() error {
	_, err := p.install(ProgramsDir(), p.target.Dir())
	return err
}

// Check compares the standalone restore programs on the target's disk with the locally installed ones, and replaces
// any that differ. Someone with access to the disk could have modified a program to steal the key, and an outdated
// program might not read new backups. Check returns a message for the user, or "" if there is nothing to report.
//
// Authentic programs from a later release are kept. A disk without programs gets them only if the owner has set up
// recovery for heirs.
func (p RestorePrograms) Check() string {
	from := ProgramsDir()
	dir := p.target.Dir()
	if from == "" || dir == "" {
		return ""
	}

	// An unresponsive share is already reported by backups and the status.
	text, _ := open.Guarded(context.Background(), p.target.guard, func() (string, error) {
		return p.check(from, dir), nil
	})
	return text
}

// check implements [RestorePrograms.Check]. Its arguments are the directory of the locally installed restore programs
// and the target's folder.
func (p RestorePrograms) check(from, dir string) string {
	hadPrograms := len(programsIn(dir)) > 0
	ours := hasOurPrograms(dir)

	// A disk without programs gets them only for heirs, and only if it has backups and other systems can read it.
	if !hadPrograms {
		hasHeirs := p.target.Machine.Ring.Profile().Heirs().Kit != nil
		heirsNeedThem := hasHeirs && isPortable(dir) && disk.Exists(filepath.Join(dir, "repo"))
		if !heirsNeedThem {
			return ""
		}
	}

	authentic := p.target.RestorePrograms().isAuthentic(dir)
	switch changed, err := p.install(from, dir); {
	case errors.Is(err, keyring.ErrVersion):
		return fmt.Sprintf("%q needs a newer coffer. Do not run restore programs from it "+
			"until that coffer has checked them.", p.target.Name)
	case err != nil:
		return fmt.Sprintf("The restore programs on %q may have been changed, so do not run them. "+
			"coffer cannot replace them: %v.", p.target.Name, err)
	case changed && hadPrograms && !ours:
		return fmt.Sprintf("%q had files with the names of coffer's restore programs. "+
			"Their names now end with \".old\". Run them only if they are yours.", p.target.Name)
	case changed && hadPrograms && !authentic:
		return fmt.Sprintf("The restore programs on %q were not the ones that coffer had put there, so coffer has "+
			"replaced them. If someone else had the disk and you have typed your key into one of them since, "+
			"replace the key.", p.target.Name)
	case changed && hadPrograms:
		return fmt.Sprintf("coffer has updated the restore programs on %q.", p.target.Name)
	}
	return ""
}

// programsFolder holds one restore program per platform. restore.sh picks one based on uname.
const programsFolder = "restore"

var (
	// programName matches the names of coffer's restore programs, and of their licences.
	programName = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^(?i:restore\.(sh|exe)|open the photos\.html?|` +
			`restore/((Linux|Darwin|[a-z]+BSD)-\w+|reader\.py|LICENCES\.txt))$`)
	})
	// lookalike matches other programs that a user could mistake for them.
	lookalike = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^(?i)(restore|recover|read ?me|open.*photo).*\.` +
			`(app|bat|cmd|com|command|desktop|exe|hta|html?|jar|js|lnk|msi|ps1|py|scr|sh|url|vbs)$`)
	})
)

// programsIn returns the relative paths of the files in dir that are named like coffer's restore programs, or could
// be mistaken for them. It ignores all other files, which may belong to the user.
func programsIn(dir string) (found []string) {
	for _, folder := range []string{".", programsFolder} {
		if info, err := os.Stat(filepath.Join(dir, folder)); err != nil || !info.IsDir() {
			continue
		}
		entries, _ := os.ReadDir(filepath.Join(dir, folder))
		for _, e := range entries {
			if name := path.Join(folder, e.Name()); programName().MatchString(name) || lookalike().MatchString(name) {
				found = append(found, name)
			}
		}
	}
	return found
}

// hasOurPrograms reports whether dir contains a program that only coffer would put there.
func hasOurPrograms(dir string) bool {
	return slices.ContainsFunc(programsIn(dir), func(name string) bool { return path.Dir(name) == programsFolder })
}

// copyPrograms copies the restore programs and their README from one directory to another, and reports whether
// anything changed. It first removes every destination file that differs, so that a tampered program is gone even if
// copying then fails on a full disk.
//
// A file that may belong to the user is renamed instead of deleted. This applies if its name merely resembles that of
// a restore program, or if coffer has never installed programs in the destination.
func copyPrograms(from, to string) (changed bool, err error) {
	ours := hasOurPrograms(to)

	// remove deletes or renames a file, and updates the results changed and err.
	remove := func(name string) {
		file := filepath.Join(to, name)
		discard := safepath.Remove
		mayBeUsers := !ours && !hasContent(file, []byte(readmeText))
		isLookalike := lookalike().MatchString(name) && !programName().MatchString(name)
		if mayBeUsers || isLookalike {
			discard = renameAsOld
		}
		if e := discard(file); !errors.Is(e, fs.ErrNotExist) {
			changed = true
			err = errors.Join(err, e)
		}
	}

	// programsFolder must be a real folder, because a symlink could lead to any folder.
	if info, e := os.Lstat(filepath.Join(to, programsFolder)); e == nil && !info.IsDir() {
		remove(programsFolder)
		if err != nil {
			return true, err
		}
	}

	same := make(map[string]bool)
	for _, name := range append(programsIn(to), readmeFile) {
		own, e := os.ReadFile(filepath.Join(from, name))
		same[name] = e == nil && hasContent(filepath.Join(to, name), own)
		if !same[name] {
			remove(name)
		}
	}

	for _, name := range append(programsIn(from), readmeFile) {
		if !same[name] {
			changed = true
			err = errors.Join(err, copyProgram(filepath.Join(from, name), filepath.Join(to, name)))
		}
	}
	return changed, err
}

// renameAsOld appends the current time and ".old" to the name of a file.
func renameAsOld(file string) error {
	dir, err := safepath.OpenRoot(filepath.Dir(file))
	if err != nil {
		return err
	}
	defer dir.Close()
	name := filepath.Base(file)
	return dir.Rename(name, name+time.Now().Format(".2006-01-02-150405.old"))
}

// hasContent reports whether file is a regular file with this content.
func hasContent(file string, want []byte) bool {
	info, err := os.Lstat(file)
	if err != nil || !info.Mode().IsRegular() || info.Size() != int64(len(want)) {
		return false
	}
	got, err := os.ReadFile(file)
	return err == nil && bytes.Equal(got, want)
}

func copyProgram(from, to string) error {
	b, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	if err := durable.MkdirAll(filepath.Dir(to), 0o700); err != nil {
		return err
	}
	return durable.WriteFile(to, b, 0o700)
}
