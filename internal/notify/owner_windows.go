package notify

// ownsDesktop reports whether desktop notifications reach only the user of this process. A toast always does.
func ownsDesktop() bool { return true }
