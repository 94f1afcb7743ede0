// Package restore gets files back on a machine that is set up or in a read-only session. It also previews and undoes
// restores, and loads database dumps.
//
// [Run] serves the CLI and [Items] the web UI. Both call [catalog.Catalog.Restore] for each path, which chooses the
// snapshots and writes the files, so this package only resolves paths, asks for consent and puts the result into words.
//
// # Adding an option
//
// An option needs no change here, because [Request] passes it on. It goes through up to three other layers, all of
// which --discard uses:
//
//   - The flag is in app/cli/restore.go, and the web UI's form in app/web/restorer.go.
//   - [catalog.RestoreOptions] decides which snapshots and files are restored. The tests are in this package.
//   - Options in backup/restore decides how files are written, and machine/catalog/write.go fills it in. There,
//     replace.go handles existing files, owner.go their owners, and planted.go root's precautions against other users.
//
// If the option changes what is written, --dry-run must predict that too; see preview.go in those two packages.
package restore
