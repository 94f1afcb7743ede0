//go:build linux

package main

import (
	"archive/tar"
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"coffer/hsm/keystore"
	"coffer/internal/durable"
	"coffer/internal/flock"
)

// exportedLedger is the name of the ledger while a server is being moved. No release starts a server that has keys but
// no file "ledger", so one rename disables the source, and another one enables the destination. Two running copies
// would each count their own ten guesses.
const exportedLedger = "ledger.exported"

// movedFiles are the files of a server, in the order of the archive. The ledger precedes the keys, so that a partial
// import is recognized by [wasExported]. Only 1.0.0-rc.3 writes and reads "unordered".
var movedFiles = []string{
	"server.json", exportedLedger, "identity", "pin", "token", "gossip", "keys", "log", "unordered",
}

var errExported = withHint(errors.New("this server was exported, or its import is incomplete, so it must not run here"),
	"repeat the export, or erase this copy once the server runs elsewhere: sudo coffer-vault down")

func wasExported(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, exportedLedger))
	return err == nil
}

func (a *app) export() *cobra.Command {
	return &cobra.Command{
		Use:   "export",
		Short: "Disable this server and export it to standard output",
		Long: `Move a server to new hardware with its identity, keys and ledger, so that no password has to be renewed:

    ssh old sudo coffer-vault export | ssh new sudo coffer-vault import
    ssh new sudo coffer-vault up

Once the server works there, erase the old copy with "coffer-vault down".

Export first stops the server and disables it permanently, because a clone would count its own ten guesses. Repeat it if
the transfer fails, but never import a server twice. The output contains the server's keys, so do not keep it.

A server with an HSM needs the same HSM, library and PIN file on the new computer. Keys in a TPM cannot be moved.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if _, err := unix.IoctlGetTermios(unix.Stdout, unix.TCGETS); err == nil {
				return usageError(cmd, errors.New("the output is an archive with secrets; pipe it into coffer-vault import"))
			}
			return withSudoHint(exportServer(cmd.Context(), a.dir, os.Stdout))
		},
	}
}

func exportServer(ctx context.Context, dir string, out io.Writer) error {
	if _, err := readSettings(dir); err != nil {
		return err
	}
	inTPM, err := keystore.InTPM(dir)
	if err != nil {
		return err
	}
	if inTPM {
		return withHint(errors.New("this server's keys are in its TPM and cannot leave this computer"),
			"keep this server, or replace it and wait until no password depends on it")
	}

	unlock, err := stopAndLock(ctx, dir)
	if err != nil {
		return err
	}
	defer unlock()
	if !wasExported(dir) {
		if err := renameLedger(dir, "ledger", exportedLedger); err != nil {
			return fmt.Errorf("disabling the server: %w", err)
		}
	}

	if err := writeArchive(dir, out); err != nil {
		return fmt.Errorf("the server is disabled, but the export failed: %w", err)
	}
	fmt.Fprintln(os.Stderr, "This server is disabled. Once it runs on the new computer, erase this copy: coffer-vault down")
	return nil
}

func renameLedger(dir, from, to string) error {
	if err := os.Rename(filepath.Join(dir, from), filepath.Join(dir, to)); err != nil {
		return err
	}
	return durable.SyncDir(dir)
}

func writeArchive(dir string, out io.Writer) error {
	// gzip adds the checksum by which the import notices truncation and damage.
	compressed := gzip.NewWriter(out)
	archive := tar.NewWriter(compressed)
	files := os.DirFS(dir)
	for _, name := range movedFiles {
		// Which files exist depends on the token, and on whether the server has any accounts.
		if _, err := fs.Stat(files, name); errors.Is(err, fs.ErrNotExist) {
			continue
		}
		err := fs.WalkDir(files, name, func(name string, entry fs.DirEntry, err error) error {
			if err != nil || entry.IsDir() {
				return err
			}
			return archiveFile(archive, files, name)
		})
		if err != nil {
			return err
		}
	}
	return errors.Join(archive.Close(), compressed.Close())
}

func archiveFile(archive *tar.Writer, files fs.FS, name string) error {
	file, err := files.Open(name)
	if err != nil {
		return err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return err
	}

	if err := archive.WriteHeader(&tar.Header{Name: name, Size: info.Size(), Mode: 0o600}); err != nil {
		return err
	}
	_, err = io.Copy(archive, file)
	return err
}

func (a *app) importCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "import",
		Short: "Read an exported server from standard input",
		Long: `Read the output of "coffer-vault export" on a computer that is not a server yet. Then start the server with
"coffer-vault up", and pass --address if its address has changed.`,
		RunE: func(*cobra.Command, []string) error { return withSudoHint(importServer(a.dir, os.Stdin)) },
	}
}

func importServer(dir string, in io.Reader) error {
	if err := durable.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := dropPrivileges(dir); err != nil {
		return fmt.Errorf("changing to the owner of %s: %w", dir, err)
	}
	for _, name := range append(movedFiles, "ledger") {
		if _, err := os.Lstat(filepath.Join(dir, name)); !errors.Is(err, fs.ErrNotExist) {
			return cmp.Or(err, withHint(fmt.Errorf("%s already holds a server", dir), "see: coffer-vault down --help"))
		}
	}
	unlock, err := flock.TryLock(lockFile(dir))
	if err != nil {
		return err
	}
	defer unlock()

	if err := readArchive(dir, in); err != nil {
		return errors.Join(fmt.Errorf("reading the exported server: %w", err), eraseFiles(dir))
	}
	if err := renameLedger(dir, exportedLedger, "ledger"); err != nil {
		return err
	}
	return conclude("The server was imported. Start it: sudo coffer-vault up")
}

// readArchive extracts a complete archive into dir, and flushes it to the disk.
func readArchive(dir string, in io.Reader) error {
	compressed, err := gzip.NewReader(in)
	if err != nil {
		return err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()

	archive := tar.NewReader(compressed)
	for {
		header, err := archive.Next()
		if err == io.EOF {
			break
		}
		if err != nil {
			return err
		}
		if err := extractFile(root, header.Name, archive); err != nil {
			return err
		}
	}

	// The checksum is verified at the end of the stream.
	if _, err := io.Copy(io.Discard, compressed); err != nil {
		return err
	}
	if _, err := readSettings(dir); err != nil {
		return err
	}

	// One call is much faster than syncing a key file for each account.
	top, err := root.Open(".")
	if err != nil {
		return err
	}
	return errors.Join(unix.Syncfs(int(top.Fd())), top.Close())
}

func extractFile(root *os.Root, name string, content io.Reader) error {
	if top, _, _ := strings.Cut(path.Clean(name), "/"); !slices.Contains(movedFiles, top) {
		return fmt.Errorf("%q is not part of an exported server", name)
	}
	if err := root.MkdirAll(path.Dir(name), 0o700); err != nil {
		return err
	}
	file, err := root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(file, content)
	return errors.Join(err, file.Close())
}
