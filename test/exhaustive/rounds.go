package exhaustive

// Rounds returns the argument few in "make test", and all in "make test-all".
func Rounds(few, all int) int {
	if On {
		return all
	}
	return few
}
