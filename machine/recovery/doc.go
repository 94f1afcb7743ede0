// Package recovery continues the backups of an old machine on one that has their key, but no settings. It works in stages,
// each of which returns the value that the next one needs:
//
//	Find ─▶ Search ─┬─ TakeOver ─────▶ Takeover ─ Finish ─▶ Result
//	                └─ OpenReadOnly ─▶ Plan
//
// [Find] lists the machines that have backups, and writes nothing. Once the caller has chosen one, [Search.TakeOver] makes
// a [Plan] from that machine's settings, and saves the keys and secrets. The caller then restores the files through the
// plan's Machine, and [Takeover.Finish] writes the settings file. Until that file exists, the machine is not set up, so an
// interrupted recovery simply starts again.
//
// A read-only session makes the same plan in memory, and stops there.
//
// The package asks the user only through a [Prompter]. The dialogue around it is in app/install.
package recovery
