// Coffer-restore restores all files from the disk that it is on. It needs only the paper key, or two sheets of the
// heirs, or the password if the disk also contains the card.
//
//	restore [-paper-key FILE] [-from FOLDER] [DESTINATION]
//
// Without DESTINATION, it asks for a folder. It is smaller than coffer, because a disk contains one for each system.
//
// With GOOS=js, it is the program in packaging/recover.html, and reads the disk in a browser.
package main
