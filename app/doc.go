// Package app is the top of coffer's operations: everything that a user can ask for, implemented once for both front
// ends, app/cli and app/web. It contains the few operations that concern the machine as a whole, which are the status,
// the settings, the notifications and the shell's completions. Each other feature has a package below it, which may
// import only those listed before it:
//
//	getkey   the prompts for the backup key, which coffer-restore uses too
//	op       the session, through which operations ask, tell and open the machine
//	sources  adding, excluding and backing up folders
//	gateway  the S3 gateway's buckets, access keys and moves
//	restore  restores, their previews and undo, and loading dumps
//	dismiss  ending the warnings that wait for the user
//	keys     the recovery sheet, the password, friends, heirs and key replacement
//	targets  adding, moving, locking, checking and importing into targets
//	space    forget, purge and making room
//	install  setup, recovery, read-only sessions and containers
//
// Each feature has a depguard rule in .golangci.yml, which allows only the features that it needs so far. Extend the rule
// if it needs another one from higher up in this list, and add a rule for a new feature.
//
// Package [coffer/app/op] explains how to write an operation, and package app/cli how to give it a command or a flag.
package app
