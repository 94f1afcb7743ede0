// Package story plays random sequences of events against the real commands and the real service, on real files, with
// the fake clock of testing/synctest. It needs Linux. docs/design/testing.md explains how to run and to extend it.
//
//	story_test.go    generates, runs and shrinks stories
//	verbs_test.go    what can happen in a story
//	oracles_test.go  what must be true
//	rewind_test.go   the verbs and the oracles for undoing attacks and deletions
//	gaps_test.go     the verbs and the oracles for what a backup could not read, or a new machine has not restored
//	self_test.go     checks that the oracles notice a broken restore
//	objects_test.go  the verbs and the oracle of the S3 gateway
//	vault_test.go    the verbs and the oracles of passwords, cards and the vault
//	sheet_test.go    the verbs and the oracles of the recovery sheet, which use the web front end
//	newer_test.go    the verb and the oracle for the backups of a newer coffer
//	share_test.go    the verbs and the oracles for a shared disk, and for a move to a bigger one
//	full_test.go     the verb and the oracles for a full disk
//	advice_test.go   the verbs and the oracles of stories about a user who takes coffer's first suggestion
//	follow_test.go   how that user follows advice in a terminal
//	mouse_test.go    how they do so in the web UI
//	record_test.go   the model: what the user had, and what coffer has reported as saved
//	world_test.go    the user's machines, disks and commands
//	env_test.go      the simulated machine
package story
