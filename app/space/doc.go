// Package space deletes backups. [Forget] deletes whole snapshots, [Purge] removes a path from all of them, and
// [MakeRoom] offers both, and other ways out, when a target is full.
//
// Unless the retention policy would delete the same snapshots, each operation first shows which files the target could
// no longer restore, as machine/room works them out, and asks for consent (loss.go). It takes the maintenance lock only
// after that, because the user may have walked away, and so must expect that the backups have changed in between.
package space
