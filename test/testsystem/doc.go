// Package testsystem gives a test on Linux an empty root file system with disks of its own. The test must run under
// testuser.Isolate.
package testsystem
