package problem

// Kind classifies problems. Its values are part of the JSON output and the metrics, so scripts and alert rules depend on
// them. A kind that only package checkup reports is declared there, next to its check.
type Kind string

// Problems of the backups.
const (
	Overdue        Kind = "late"            // a target has had no backup for too long
	Failing        Kind = "failing"         // the backups to a target, or of a folder, fail
	FillingUp      Kind = "filling up"      // a target will soon be full
	MissingFolder  Kind = "missing"         // a folder does not exist, or its disk is not mounted
	MissingDisk    Kind = "missing disk"    // a disk inside a folder is not mounted
	Unrestored     Kind = "unrestored"      // a backup of a previous machine has been neither recovered nor dismissed
	Unreadable     Kind = "unreadable"      // some files cannot be read
	Busy           Kind = "busy"            // a database never pauses long enough to be saved
	Database       Kind = "database"        // a database server or an application is not backed up in a usable form
	Dump           Kind = "dump"            // the restore test could not try a database dump
	CommandFailed  Kind = "command"         // a command that belongs to a backup fails
	Unapproved     Kind = "unapproved"      // the commands of a source have not been approved after a theft
	Share          Kind = "share"           // a share inside a folder is not backed up
	Omission       Kind = "not backed up"   // a linked folder, an encrypted folder or cloud-only files need a decision
	Watch          Kind = "watch"           // changes are found only by the regular scans
	MassDeletion   Kind = "mass deletion"   // many files have disappeared
	Ransomware     Kind = "ransomware"      // many files look encrypted; as a warning, the reminder after a rewind
	Damage         Kind = "damage"          // a target has damaged or missing objects
	Degraded       Kind = "degraded"        // parity has repaired damage, so the disk should be replaced
	Unprotected    Kind = "unprotected"     // some backups lack parity
	BackupsDeleted Kind = "backups deleted" // someone else has deleted this machine's backups
	NewerFormat    Kind = "newer coffer"    // a target needs a newer coffer
	TaskFailed     Kind = "task"            // a prune, a check or a restore test fails
)

// Problems of the service and its S3 gateway.
const (
	Settings Kind = "settings" // the configuration file is invalid
	State    Kind = "state"    // the state cannot be saved
	Listen   Kind = "listen"   // a port cannot be opened
	Stopped  Kind = "stopped"  // the service is not running
	Endpoint Kind = "endpoint" // the S3 gateway does not work
	Objects  Kind = "objects"  // its objects are damaged, or their move is stuck

	Lifecycle   Kind = "lifecycle"   // a bucket has a new lifecycle rule, or its rules do not run
	Certificate Kind = "certificate" // clients reject the S3 gateway's certificate, or soon will
)

// Problems of the unlock methods.
const (
	Key   Kind = "key"   // a key replacement is unfinished, or the key is not on paper
	Sheet Kind = "sheet" // the recovery sheet is missing or outdated
	Heirs Kind = "heirs" // the sheets for heirs need attention
	Vault Kind = "vault" // the password or its servers need attention
)

// Cause is a reason why backups fail that will not go away by itself. State files store these values.
type Cause string

// The causes.
const (
	CauseAccess   Cause = "access"       // the target refuses the access key
	CauseLogin    Cause = "login"        // the access key or the CA of the target cannot be read
	CauseFull     Cause = "full"         // the target has no room
	CauseReadOnly Cause = "read-only"    // the target's file system is read-only
	CauseDump     Cause = "dump"         // a command has printed nothing, or much less than before
	CauseNewer    Cause = "newer coffer" // the backups need a newer coffer
	CauseMissing  Cause = "missing"      // a folder to back up does not exist
)
