//go:build unix

package raftstore

import "syscall"

// syncWrites is the flag of open(2) that makes each write durable.
const syncWrites = syscall.O_DSYNC
