// Package pairs tests that no two operations on one machine can lose a backup.
//
// For each ordered pair of the operations that write to a target, it stops the first before one of its storage calls, and runs
// the second until that ends or waits. The first then continues, or is killed as soon as the call has taken effect. Each
// operation is a real process. Finally, the test reads every backup as a new machine would.
//
// There is no model of what an operation does. The result has to equal that of running the two one after the other, in either
// order. If one of them has failed or was killed, nothing may be lost that all serial runs keep.
//
// CI runs a few pairs, "make test-full" all pairs at their most dangerous calls, and "make test-pairs" all pairs
// at every call.
package pairs
