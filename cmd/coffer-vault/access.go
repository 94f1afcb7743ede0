//go:build linux

package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"coffer/hsm"
)

// A PKCS#11 module reports a missing permission as a general error, or by hiding its token. This file finds the permission
// after the module has failed.

// explainAccess adds the permission that the server lacks to an error of a PKCS#11 module. It returns nil if it finds none,
// and knows only the files that SoftHSM needs.
func explainAccess(failure error, module string) error {
	if !strings.Contains(filepath.Base(module), "softhsm") {
		return nil
	}
	settings := softHSMSettings()
	if denied := checkAccess(failure, settings, unix.R_OK); denied != nil {
		return denied
	}
	content, err := os.ReadFile(settings)
	folder := tokenFolderSetting.FindSubmatch(content)
	if err != nil || folder == nil {
		return nil
	}

	tokens := filepath.Clean(string(folder[1]))
	if denied := checkAccess(failure, tokens, unix.R_OK|unix.X_OK); denied != nil {
		return denied
	}
	return checkTokens(failure, tokens)
}

// tokenFolderSetting matches the line of SoftHSM's settings that locates its tokens.
var tokenFolderSetting = regexp.MustCompile(`(?m)^\s*directories\.tokendir\s*=\s*(\S+)`)

// softHSMSettings returns the file from which SoftHSM reads its settings on Debian or Fedora.
func softHSMSettings() string {
	if file := os.Getenv("SOFTHSM2_CONF"); file != "" {
		return file
	}
	if _, err := os.Stat("/etc/softhsm"); err == nil {
		return "/etc/softhsm/softhsm2.conf"
	}
	return "/etc/softhsm2.conf"
}

// checkTokens is [explainAccess] for the folder in which SoftHSM keeps a subfolder for each token.
func checkTokens(failure error, folder string) error {
	// Glob ignores what it cannot read, and the patterns have no error unless the folder's name has one.
	tokens, _ := filepath.Glob(folder + "/*")
	for _, token := range tokens {
		// If the server has found its token, then an unreadable one belongs to another program.
		if unix.Access(token, unix.R_OK) != nil && !errors.Is(failure, hsm.ErrNoToken) {
			continue
		}

		files, _ := filepath.Glob(token + "/*")
		for _, path := range append([]string{token}, files...) {
			switch err := unix.Access(path, unix.R_OK|unix.W_OK); {
			case errors.Is(err, unix.EROFS):
				return withHint(fmt.Errorf("%w, and %s is read-only for the server", failure, folder),
					"add ReadWritePaths="+folder+" under [Service]: sudo systemctl edit coffer-vault")
			case errors.Is(err, unix.EACCES):
				return withHint(fmt.Errorf("%w, and the server may not use %s", failure, path),
					"if that is its token, hand it over: sudo chown -R "+ownName()+" "+token)
			}
		}
	}
	return nil
}

// checkAccess is [explainAccess] for one path, which the server needs with the given mode of access(2).
func checkAccess(failure error, path string, mode uint32) error {
	if !errors.Is(unix.Access(path, mode), unix.EACCES) {
		return nil
	}

	// The obstacle may be a folder on the way.
	info, err := os.Stat(path)
	for errors.Is(err, fs.ErrPermission) && path != filepath.Dir(path) {
		path = filepath.Dir(path)
		info, err = os.Stat(path)
	}
	if err != nil {
		return nil
	}

	group := groupThatReads(info)
	if group == "" {
		return withHint(fmt.Errorf("%w, and the server may not read %s", failure, path), "let the user "+ownName()+" read it")
	}
	return withHint(fmt.Errorf("%w, and the server needs the group %s to read %s", failure, group, path),
		"add it to that group: sudo usermod -aG "+group+" "+ownName())
}

// overflowID is the group that a user namespace shows in place of those that it does not map.
const overflowID = 65534

// groupThatReads returns the group that may read one of SoftHSM's files, or "" if that is root's or there is none.
func groupThatReads(info fs.FileInfo) string {
	gid := int(info.Sys().(*syscall.Stat_t).Gid)
	if gid == 0 || info.Mode()&0o040 == 0 {
		return ""
	}
	if group, err := user.LookupGroupId(strconv.Itoa(gid)); err == nil && gid != overflowID {
		return group.Name
	}

	// The service's sandbox hides the real group, so assume the one that Debian or Fedora creates for SoftHSM.
	for _, name := range []string{"softhsm", "ods"} {
		if _, err := user.LookupGroup(name); err == nil {
			return name
		}
	}
	return ""
}

// ownName returns the name of the user who runs the server, or else their ID.
func ownName() string {
	if current, err := user.Current(); err == nil {
		return current.Username
	}
	return strconv.Itoa(os.Getuid())
}

// sandboxHint says what the service's sandbox may be withholding from a module that has failed with err. It returns "" if
// the error has another cause.
func sandboxHint(err error, module string) string {
	switch {
	case errors.Is(err, hsm.ErrLibrary):
		return "the service loads only libraries in /usr and /lib that the user coffer-vault may read; ldd shows what this one needs"
	case errors.Is(err, hsm.ErrNoToken):
		return "check --hsm-token. Also, " + accessHint(module)
	case errors.Is(err, hsm.ErrStart):
		return accessHint(module)
	}
	return ""
}

// accessHint says how to let the service reach the device behind a module, which it recognizes by its file name. The
// modules for a YubiHSM and for smart cards open no device themselves, but talk to a daemon.
func accessHint(module string) string {
	switch name := filepath.Base(module); {
	case strings.Contains(name, "yubihsm"):
		return "the module needs a running yubihsm-connector, and a file in /etc that names it. " +
			"Add Environment=YUBIHSM_PKCS11_CONF=/etc/yubihsm_pkcs11.conf under [Service]: sudo systemctl edit coffer-vault"
	case strings.Contains(name, "opensc"), strings.Contains(name, "sc-hsm"):
		return "a Nitrokey or smart card needs pcscd, which may admit only users who are logged in. Add a polkit rule that " +
			"allows the user coffer-vault org.debian.pcsc-lite.access_pcsc and org.debian.pcsc-lite.access_card"
	}
	return "the service sees no devices, has only its own group and writes only to its own folder. Grant what the " +
		"module needs with BindPaths=, DeviceAllow=, SupplementaryGroups= or ReadWritePaths=: sudo systemctl edit coffer-vault"
}
