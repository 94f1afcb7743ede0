// Package dismiss ends the warnings that stay until the user answers them: ransomware alerts and their reminders, missing
// disks, the backups of a previous machine, and omissions.
//
// Most of these warnings keep snapshots from expiring. coffer does not try to infer that one has been dealt with, so each
// has an explicit operation here, and a flag of "coffer dismiss".
package dismiss
