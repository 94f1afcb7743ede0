// Package testmount wraps Linux's mount calls so that tests using them still compile on other systems, where
// need.Mounts or testuser.Isolate skips them.
package testmount
