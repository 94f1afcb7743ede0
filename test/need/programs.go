package need

// light has the Debian package of each program that "make test" installs.
var light = map[string]string{
	"/usr/bin/python3": "python3",
	"/usr/bin/rclone":  "rclone",
	"/usr/sbin/sshd":   "openssh-server",
	"curl":             "curl",
	"fusermount3":      "fuse3",
	"getfattr":         "attr",
	"ip":               "iproute2",
	"mkfs.ext4":        "e2fsprogs",
	"openssl":          "openssl",
	"python3":          "python3",
	"softhsm2-util":    "softhsm2",
	"sqlite3":          "sqlite3",
	"ssh":              "openssh-client",
	"strace":           "strace",
	SoftHSMLibrary:     "softhsm2",
}

// heavy has the Debian package of each program that only the slow tests may use.
var heavy = map[string]string{
	"/bin/busybox":                         "busybox-static",
	"/usr/bin/aws":                         "awscli",
	"/usr/lib/polkit-1/polkitd":            "polkitd",
	"/usr/lib/postgresql":                  "postgresql",
	"/usr/lib/python3/dist-packages/boto3": "python3-boto3",
	"/usr/lib/python3/dist-packages/cbor2": "python3-cbor2",
	"aws":                                  "awscli",
	"bindfs":                               "bindfs",
	"bwrap":                                "bubblewrap",
	"certutil":                             "libnss3-tools",
	"chromium":                             "chromium",
	"dbus-daemon":                          "dbus-daemon",
	"desktop-file-validate":                "desktop-file-utils",
	"gocryptfs":                            "gocryptfs",
	"mandoc":                               "mandoc",
	"mergerfs":                             "mergerfs",
	"mkfs.btrfs":                           "btrfs-progs",
	"mkfs.exfat":                           "exfatprogs",
	"mount.exfat-fuse":                     "exfat-fuse",
	"pdftotext":                            "poppler-utils",
	"promtool":                             "prometheus",
	"swtpm":                                "swtpm",
	"systemd-analyze":                      "systemd",
	"udisksctl":                            "udisks2",
	"zbarimg":                              "zbar-tools",
}

// heavyTools are the tools from the Makefile that the slow tests may use. They are downloads, or quick to build.
var heavyTools = []string{"mc", "rclone", "s5cmd", "weed"}

// nightly has the Debian package of each program that only the nightly tests may use.
var nightly = map[string]string{
	"/usr/sbin/mariadbd":              "mariadb-server",
	"/usr/share/java/sqlite-jdbc.jar": "libxerial-sqlite-jdbc-java",
	"clang":                           "clang",
	"docker":                          "docker.io",
	"docker-compose":                  "docker-compose",
	"firefox-esr":                     "firefox-esr",
	"javac":                           "default-jdk-headless",
	"podman":                          "podman",
	"rpm":                             "rpm",
	"ruby":                            "ruby",
	"s3cmd":                           "s3cmd",
	"s3fs":                            "s3fs",
	"wine":                            "wine",
}
