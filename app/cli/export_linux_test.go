package cli

var MountedBackups = new(cli).mountedBackups

func (b mountedBackup) IsLatest() bool { return b.latest }
