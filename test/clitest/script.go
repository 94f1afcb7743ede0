package clitest

// Parts of the titles of a recovery's screens.
const (
	TitleWhichDisk    = "Which disk has your backups?"
	TitleUnlockMethod = "How can you open the backups?"
	TitleKey          = "Type the key from your recovery sheet"
	TitleCard         = "Type what is on your card"
	TitlePassword     = "Type your password"
	TitleWasStolen    = "Was the old computer stolen?"
	TitleWhenStolen   = "When did you last have it?"
	TitleRestoreNow   = "Put your files back now?"
	WrongSecret       = "something else entirely"
)

// RecoveryScript returns the answers of a person whose machine was not stolen. method is the name of a choice.
func RecoveryScript(method string) Script {
	return Script{TitleUnlockMethod: Click(method), TitleWasStolen: Click("No"), TitleRestoreNow: Click("Yes")}
}

// SetupScript returns the answers of a person who backs up all files to a folder, and writes the sheet by hand.
func SetupScript(folder string, pad *Notepad) Script {
	return Script{
		"What should coffer back up?": Click("All my files"),
		TitleTarget:                   Click("A folder"),
		"A folder":                    Enter(folder),
		"":                            pad.Respond,
	}
}

// TitleProvider is the question that follows the choice of online storage.
const TitleProvider = "Who is your provider?"

// TitleTarget is the question for a new target.
const TitleTarget = "Where should the backups go?"
