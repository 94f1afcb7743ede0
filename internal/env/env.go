// Package env lets the story test replace the computer around coffer.
//
// Like the environment variables, the Env belongs to the whole process. Programs never set it, so they use the real
// system. Each package that needs a replacement declares an interface with the name Env, and asks for it with [As].
package env

import "sync/atomic"

// Env is a simulated computer. It implements the Env interfaces of other packages. nil is the real system.
type Env any

var current atomic.Pointer[Env]

// Set makes the process use e. Only tests call it.
func Set(e Env) { current.Store(&e) }

// As returns the simulated computer as the interface T. If the caller must use the real system, simulated is false.
func As[T any]() (e T, simulated bool) {
	set := current.Load()
	if set == nil {
		return e, false
	}

	e, simulated = (*set).(T)
	return e, simulated
}
