// Package early postpones garbage collection during the start of a program, until it has allocated about 16 MB.
//
// zxcvbn builds 10 MB of dictionaries before main begins, and collecting meanwhile would take a third of the CPU time of a short
// command. This package must import nothing, because only then is it initialized before that one. That rules out
// debug.SetGCPercent, so it uses a ballast: the runtime collects at once, while that is cheap, and then lets the heap double.
package early

// ballast is never written, so it takes no physical memory. It is global so that the compiler keeps the allocation.
var ballast = make([]byte, 16<<20)

// Release lets the next collection free the ballast.
func Release() { ballast = nil }
