// Package testmount has the mount calls of Linux, so that files with such tests also compile for other systems. There,
// need.Mounts or testuser.Alone skips the test.
package testmount
