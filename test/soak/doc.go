// Package soak runs the whole system for hours, built as for a release: the service with a changing folder, a disk and a MinIO
// bucket as targets, S3 clients on the gateway, and three vault servers. Only "make soak" runs it.
//
// A soak has several runs on the same data, between which the targets' files are dated back, so that the service's prunes
// have something to delete. A run alternates between two phases:
//
//   - Under stress, several users run random commands at once, and lifecycle rules expire objects. Meanwhile, processes are
//     killed, the disk is filled or unplugged, and the gateway's cache is damaged or lost along with its index.
//   - In an audit, the faults end, and the status has to turn good by itself. A new machine then recovers by password, restores
//     every snapshot from each target, and takes the gateway over to read every object.
//
// Every second run kills neither the service nor the first vault server, and checks that their use of resources levels off. That
// check compares periods of a third of a run, so it overlooks a leak that adds less than a tenth, plus some noise, in that time.
// Finally, the soak deletes a pack and an object, and fails unless an audit notices both.
//
// The logs of all processes and commands are in .cache/soak, along with a copy of all data after a failure.
package soak
