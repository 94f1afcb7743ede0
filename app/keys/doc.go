// Package keys manages the backup key and the ways to get it back when the machine is lost:
//
//   - The recovery sheet carries the key on paper (sheet.go, key.go), or a file does (paperkey.go).
//   - A password opens the key together with a card, through the servers of a vault (password.go, friends.go).
//   - Any two of three sheets for heirs open the backups on a disk (heirs.go).
//
// [Replace] moves all of these to a new key after a theft or an attack. A setup or a recovery runs the same steps in the
// middle of its own, through [ProtectFirstKey], [Rotate] and [PasswordDialog].
//
// A secret never goes to a place that is backed up, where an older key would open it; see [PaperKeyPath].
package keys
