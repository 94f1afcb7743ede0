//go:build !unix

package raftstore

import "os"

// syncWrites is the flag of [os.OpenFile] that makes each write durable.
const syncWrites = os.O_SYNC
