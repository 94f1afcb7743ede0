// Package install brings coffer onto a machine, and takes it off again.
//
// [Setup] starts new backups, [Recover] continues those of a lost machine, and [StartReadOnly] only opens them. The first
// two can turn into each other, and [Welcome] offers all three in the web UI. A container does the same from its
// environment, without questions; see [ApplyContainerSettings]. This package holds the dialogues, while machine/setup
// and machine/recovery change the settings and the repositories.
//
// # Adding a step to the recovery
//
// A recovery has two phases:
//
//  1. searchBackups (recoversearch.go) finds the target, obtains the key, decides which backups can be trusted
//     (recovertrust.go), opens them and selects the machine. Each of these is an [ask.Step], which runs again if the user
//     goes back. Read-only sessions share this phase, so add a step here only if it is needed to open the backups.
//  2. replaceMachine (recover.go) is where most new steps belong. It starts a [recovery.Takeover], which reads the old
//     machine's settings from the backup, restores the files, and finishes the takeover, which writes the settings file.
//     resumeAfterRecovery then replaces a stolen key, starts the service and lists what remains for the user to do.
//
// Because the settings file is written after the files are back, an earlier step cannot call [op.Session.Open], and finds the
// recovered settings and targets in [recovery.Plan.Machine] instead. It must also be idempotent, because an interrupted
// recovery repeats everything that comes before that file.
//
// A step may ask only if recoveryRun.mayPrompt is set, and must otherwise decide by itself, as with --yes. flows_test.go shows
// how to test it without starting a program.
package install
