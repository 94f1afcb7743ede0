package action

// TestNamedCommands in package cli checks these command lines against the commands and their flags.

// Setting up and recovering a machine.
var (
	Setup           = Action{usage: "coffer setup"}
	Recover         = Action{usage: "coffer recover"}
	RecoverSettings = Action{usage: "coffer recover --no-files"}
	TurnOff         = Action{usage: "coffer off"}
	OpenWebUI       = Action{usage: "coffer web"}
	ShowStatus      = Action{usage: "coffer status"}
	ShowFullStatus  = Action{usage: "coffer status --full"}
	EditSettings    = Action{usage: "coffer config edit"}
	ConfirmKeep     = Action{usage: "coffer config confirm"}
	AddPing         = Action{usage: "coffer notify ping"}
	RunService      = Action{usage: "coffer service"}
	StartService    = Action{usage: "coffer service start"}
)

// Choosing and saving files.
var (
	AddFolder          = Action{usage: "coffer add PATH"}
	AddCommand         = Action{usage: "coffer add --as PATH -- COMMAND"}
	AddWithHooks       = Action{usage: "coffer add PATH --before BEFORE --after AFTER"}
	RemoveFolder       = Action{usage: "coffer remove PATH"}
	Exclude            = Action{usage: "coffer exclude PATTERN"}
	ExcludeIn          = Action{usage: "coffer exclude --folder PATH PATTERN"}
	BackUp             = Action{usage: "coffer backup [PATH]"}
	ListUnreadable     = Action{usage: "coffer backup PATH", purpose: "unreadable"}
	Reread             = Action{usage: "coffer backup --reread PATH"}
	Pause              = Action{usage: "coffer pause"}
	Resume             = Action{usage: "coffer pause off"}
	DismissAlert       = Action{usage: "coffer dismiss"}
	DismissReminder    = Action{usage: "coffer dismiss --reminder PATH"}
	DismissMissingDisk = Action{usage: "coffer dismiss --missing-disk PATH"}
	DismissUnrestored  = Action{usage: "coffer dismiss --unrestored PATH"}
	DismissBothInUse   = Action{usage: "coffer dismiss --both-in-use"}
	DismissOmission    = Action{usage: "coffer dismiss --not-backed-up PATH"}
	DismissCloudOnly   = Action{usage: "coffer dismiss --cloud-only PATH"}

	DismissLiveDatabase = Action{usage: "coffer dismiss --live-database PATH"}
)

// Finding and restoring files.
var (
	Find              = Action{usage: "coffer find PATH"}
	ShowHistory       = Action{usage: "coffer history [PATH]"}
	Restore           = Action{usage: "coffer restore PATH"}
	RestoreBackup     = Action{usage: "coffer restore PATH --at ID"}
	RestoreMissing    = Action{usage: "coffer restore PATH --at ID --missing"}
	RestoreUnrestored = Action{usage: "coffer restore PATH --at ID --missing", purpose: "unrestored"}
	RestoreMissingAt  = Action{usage: "coffer restore PATH --at TIME --missing"}
	RestoreExact      = Action{usage: "coffer restore PATH --at ID --exact"}
	RewindMakingRoom  = Action{usage: "coffer restore PATH --at ID --exact --make-room"}
	PipeFile          = Action{usage: "coffer restore PATH --to - | PROGRAM"}
	PrintFileOf       = Action{usage: "coffer restore PATH --at ID --to -"}
	ForceUndo         = Action{usage: "coffer restore --undo --force"}
	LoadDump          = Action{usage: "coffer load PATH"}
	LoadDumpOf        = Action{usage: "coffer load PATH --at ID"}
)

// Targets and their maintenance.
var (
	ListTargets    = Action{usage: "coffer target"}
	AddTarget      = Action{usage: "coffer target add [PLACE]"}
	AddWithHistory = Action{usage: "coffer target add PLACE --history"}
	EditTarget     = Action{usage: "coffer target edit NAME"}
	LockTarget     = Action{usage: "coffer target edit NAME --lock DAYS"}
	MoveTarget     = Action{usage: "coffer target move [NAME] [PLACE]"}
	ForceMove      = Action{usage: "coffer target move NAME PLACE --force"}
	RemoveTarget   = Action{usage: "coffer target remove NAME"}
	Check          = Action{usage: "coffer check"}
	CheckQuickly   = Action{usage: "coffer check --quick"}
	Repair         = Action{usage: "coffer check --repair"}
	GiveUpDamaged  = Action{usage: "coffer check --repair --give-up"}
	AcceptLoss     = Action{usage: "coffer check --accept"} // only a full check clears what the service has found
	AcceptDeletion = Action{usage: "coffer check --quick --accept"}
	Forget         = Action{usage: "coffer forget ID..."}
	MakeRoom       = Action{usage: "coffer room [TARGET]"}
	ForgetNow      = Action{usage: "coffer forget --now --target NAME [ID]..."}
	Purge          = Action{usage: "coffer purge PATH"}
	ForgetOldKey   = Action{usage: "coffer forget --old-key"}
	Unforget       = Action{usage: "coffer forget --undo [ID]"}
)

// Keys, passwords and heirs.
var (
	PrintSheet        = Action{usage: "coffer key print"}
	EnterNewKey       = Action{usage: "coffer recover", purpose: "new key"}
	TrySheet          = Action{usage: "coffer key try"}
	ReplaceKey        = Action{usage: "coffer key replace"}
	SetPassword       = Action{usage: "coffer password"}
	SetPasswordAt     = Action{usage: "coffer password --vault FILE"}
	TryPassword       = Action{usage: "coffer password --try"}
	RenewPassword     = Action{usage: "coffer password --renew"}
	PrintCard         = Action{usage: "coffer password --card"}
	ReplaceCard       = Action{usage: "coffer password --new-card"}
	MakeHeirSheets    = Action{usage: "coffer heirs"}
	PrintHeirSheet    = Action{usage: "coffer heirs print NAME"}
	TryHeirSheet      = Action{usage: "coffer heirs try"}
	ReplaceHeirSheets = Action{usage: "coffer heirs replace"}
)

// The vault.
var (
	ShowFriends       = Action{usage: "coffer friends"}
	JoinVault         = Action{usage: "coffer friends join"}
	JoinOtherVault    = Action{usage: "coffer friends join --new"}
	InviteFriend      = Action{usage: "coffer friends invite NAME"}
	ConfirmFriend     = Action{usage: "coffer friends confirm NAME"}
	RemoveFriend      = Action{usage: "coffer friends remove NAME"}
	SetAddress        = Action{usage: "coffer friends --address ADDRESS"}
	PrintGroup        = Action{usage: "coffer friends group"}
	PrintClusterGroup = Action{usage: "coffer-vault cluster group"}
	StartServer       = Action{usage: "sudo coffer-vault up"}
	CheckServer       = Action{usage: "sudo coffer-vault status"}
	DestroyServer     = Action{usage: "sudo coffer-vault down"}
	ExplainExport     = Action{usage: "coffer-vault export --help"}
)

// The S3 gateway.
var (
	EnableEndpoint   = Action{usage: "coffer s3 on"}
	EnableEndpointAt = Action{usage: "coffer s3 on --listen ADDRESS"}
	KeepEndpointHere = Action{usage: "coffer s3 on --here"}
	DisableEndpoint  = Action{usage: "coffer s3 off"}
	AddBucket        = Action{usage: "coffer s3 add NAME"}
	ListBuckets      = Action{usage: "coffer s3 list"}
	BackUpBucket     = Action{usage: "coffer s3 add NAME --backup"}
	SkipBucketBackup = Action{usage: "coffer s3 add NAME --no-backup"}
	ResumeExpiry     = Action{usage: "coffer s3 resume NAME"}
	AbortUploads     = Action{usage: "coffer s3 abort"}
	AbortAllUploads  = Action{usage: "coffer s3 abort --all"}
	AddAccessKey     = Action{usage: "coffer s3 key add"}
	EndPublicReads   = Action{usage: "coffer s3 add NAME --no-public-reads"}
	AddBucketKey     = Action{usage: "coffer s3 key add --bucket NAME"}
	ShowAccessKey    = Action{usage: "coffer s3 env --key NAME"}
	RemoveAccessKey  = Action{usage: "coffer s3 key remove NAME"}
	RestoreAccessKey = Action{usage: "coffer s3 key restore NAME"}
	ListAccessKeys   = Action{usage: "coffer s3 key list"}
	MoveObjects      = Action{usage: "coffer s3 move [TARGET]"}
	ReencryptObjects = Action{usage: "coffer s3 move", purpose: "new key"}
	CancelMove       = Action{usage: "coffer s3 move --cancel"}
)

// The container image.
var (
	MakeContainerKey = Action{usage: "docker run --rm --log-driver none coffer coffer container key > paper.key"}
	ExplainContainer = Action{usage: "docker run --rm coffer coffer container --help"}
	FillContainer    = Action{usage: "docker compose run --rm coffer coffer container"}
	RecoverContainer = Action{usage: "docker compose run --rm coffer coffer recover"}
)

// AsUser is any command of coffer, run as another user.
var AsUser = Action{usage: "sudo -Hu USER coffer ..."}
