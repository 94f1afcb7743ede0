package exhaustive

// Rounds returns the argument few in "make test", and all with the tag exhaustive.
func Rounds(few, all int) int {
	if On {
		return all
	}
	return few
}
