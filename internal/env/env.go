// Package env lets the story test run coffer on a simulated machine.
//
// Like environment variables, the simulation is global to the process. Only tests install one, so production code
// always uses the real system. A package that needs part of the system replaced declares an interface named Env and
// looks it up with [As].
package env

import "sync/atomic"

// Env is a simulated machine. It implements the Env interfaces of other packages. nil is the real system.
type Env any

var current atomic.Pointer[Env]

// Set makes the process use e. Only tests call it.
func Set(e Env) { current.Store(&e) }

// As returns the fake environment that a test installed with [Set]. If there is none or it does not implement T, As
// returns false and the caller should use the real system.
func As[T any]() (e T, simulated bool) {
	set := current.Load()
	if set == nil {
		return e, false
	}

	e, simulated = (*set).(T)
	return e, simulated
}
