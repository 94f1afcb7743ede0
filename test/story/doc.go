// Package story plays random sequences of events against the real commands and the real service, on real files, with
// the fake clock of testing/synctest. It needs Linux. docs/design/testing.md explains how to run it.
//
//	story_test.go    generates, runs and shrinks stories
//	verbs_test.go    what can happen in a story
//	oracles_test.go  what must be true
//	rewind_test.go   the verbs and the oracles for undoing attacks and deletions
//	gaps_test.go     the verbs and the oracles for what a backup could not read, or a new machine has not restored
//	self_test.go     checks that the oracles notice a broken restore
//	objects_test.go  the verbs and the oracle of the S3 gateway
//	idle_test.go     what an idle gateway costs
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
//
// # Oracles
//
// An oracle is a check that decides whether coffer has behaved correctly. The oracles compare coffer's results with a model,
// which records every version of each file, every state of the folders, and the newest versions that coffer has reported as
// saved. They check these rules:
//
//  1. Saved files come back. When a restore exits with status 0, each file is at least as new as its last saved version,
//     unless the user has deleted it on purpose.
//  2. Advice loses nothing. The files are judged after all advice has been followed. A warning or an error, also of
//     coffer-restore, excuses only the files that it lists, and only if the story contains a cause.
//  3. History is accurate. A restore with --at returns a state that the folder really had by then, even if the clock was set
//     back later. coffer keeps exactly the snapshots that the retention policy promises, and finds every version in them.
//  4. Reports agree. The status, exit code, JSON, metrics and pings say the same, and show a persistent failure within two hours.
//  5. Backups are prompt. A saved document reaches every healthy disk within nine seconds, even next to a busy log file.
//  6. Failures do not spread. The next backup is complete after an unplugged cable, a half-written pack, or an edit that
//     preserves a file's size and times. If a network share hangs, coffer reports it and continues its other work.
//  7. Comments survive. No command or recovery removes the user's comments from the settings file.
//  8. Rounding is ignored. A file does not count as newer just because the file system has rounded its timestamp.
//  9. Undo is exact. It leaves exactly the files that existed before the restore.
//
// The oracles do not model which warnings may appear or when they end. Those rules have table tests in their own packages, and
// a story that needs three unlikely accidents and ends with a true warning is not a bug.
//
// Rule 2 is relaxed for warnings about ransomware and mass deletion, because they are heuristics. Their advice has to work only
// after a single recent incident, with all disks connected and intact, and a rewind may set later work aside. Where two machines
// have different versions of a file, advice that replaces nothing is accepted if it names the snapshot with the other one.
//
// Every other story draws only from the verbs of gaps_test.go and those that expose their effects, because such bugs need
// several of them together. Shared and full disks, the vault, the sheet and newer releases each appear in about one story in
// ten; -story.vault and -story.sheet put those two into all. Stories use one real vault server, so compromised servers are left
// to the tests of the vault.
//
// # Stories about advice
//
// A second kind of story, which -story.advice selects, tests that someone who always takes coffer's first suggestion loses no file:
//
//	mouse, second, brim, creep 3, pass 5, drawer, cramp
//
// This user works in the web UI (mouse) and has two targets, one of them nearly full (brim). Ransomware encrypts a few files a
// day (creep), days pass, a target is unplugged (drawer), and the machine's own disk fills up (cramp).
//
// At the end, and at each "obey", the user follows the status until it is good or has no more advice. In a terminal, they do the
// first thing that they can and confirm every question, and in the web UI they click each page's primary button. A mass deletion
// and the reminder after a rewind do not end by themselves, so the user follows their advice while files are damaged, and then
// dismisses the reminder without replacing the key. The oracles check that:
//
//  1. The last saved version of each harmed file is in its place, in a folder of later work or in Replaced. This covers only harm
//     that coffer has noticed, so not the files that were already encrypted in the snapshot that an alert suggests.
//  2. No target has deleted the last copy of such a version after a warning, or before the retention policy allowed it.
//  3. The advice has removed no intact file from the machine, has not overfilled its disk and has not gone in circles. After a
//     false alarm, however, a rewind that lacks space may delete files that the user has encrypted, if a target has them.
//
// The service runs only while the user follows advice, and the machine's disk reports its limit without refusing writes.
//
// # Extending the test
//
// Replay a failing story with "make story", and fix coffer or the oracle. An oracle may allow only the exact case that it has
// overlooked, because a broad exception would hide real bugs. Then add the story to testdata/stories.txt.
//
// A verb is a method of world, registered in verbs_test.go. A new one changes the story of each seed, but not the stored ones.
//
//   - Run commands with w.coffer, advance the clock with w.sleep, and pass the test's own errors to w.must.
//   - Change files with w.set for intentional edits, or w.write for accidents. After any other change, call w.touched.
//   - Return early if the verb does not apply, because shrinking removes earlier steps.
//   - If the verb limits what coffer can promise, record that in storyEvents for the oracles.
//
// An oracle must not call the code that it checks. It reports with w.failf, whose kind stays constant so that shrinking can
// recognize the failure. Break coffer on purpose, and store a story in which the new oracle catches that.
//
// The simulated clock stops while any goroutine waits on a real socket or a mutex. So never hold a mutex while waiting for a
// timer, and give long-lived connections an in-memory replacement, like those in env_test.go. "make test-watch" tests real
// inotify, and test/e2e the system directories.
package story
