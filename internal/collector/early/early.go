// Package early postpones garbage collection during the start of a program, until it has allocated about 16 MB.
//
// zxcvbn builds 10 MB of dictionaries before main begins, and collecting meanwhile would take a third of the CPU time of a short
// command. This package must import nothing, because only then is it initialized before that one. That rules out
// debug.SetGCPercent, so it uses a ballast: the runtime collects at once, while that is cheap, and then lets the heap double.
package early

// Ballast is never written, so it takes no physical memory. Setting it to nil lets the next collection free it.
var Ballast = make([]byte, 16<<20)
