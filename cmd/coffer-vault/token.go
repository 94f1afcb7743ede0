//go:build linux

package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/spf13/pflag"

	"coffer/hsm"
	"coffer/hsm/keystore"
)

const (
	// defaultTPM is the kernel's resource manager for the first TPM.
	defaultTPM = "/dev/tpmrm0"

	// none is the value of a flag that switches its feature off.
	none = "none"
)

var (
	// managedTPM matches the TPMs behind the kernel's resource manager. The service can use no others.
	managedTPM = regexp.MustCompile(`^/dev/tpmrm[0-9]+$`)

	// directTPM matches TPM devices that bypass the resource manager, which would fill up with objects left by killed
	// servers.
	directTPM = regexp.MustCompile(`^/dev/tpm[0-9]+$`)

	// installedLibrary matches the paths of libraries to which the service cannot write.
	installedLibrary = regexp.MustCompile(`^/(usr|lib|lib64|opt)/`)
)

func addTokenFlags(flags *pflag.FlagSet, s *keystore.Settings) {
	flags.StringVar(&s.TPM, "tpm", "", "keep the keys in the TPM 2.0 at `DEVICE`, or in \"none\"; "+
		"without --dir, the default is "+defaultTPM+" if it works")
	flags.StringVar(&s.Module, "hsm", "", "keep the keys in the hardware security module with this PKCS#11 `LIBRARY`")
	flags.StringVar(&s.Label, "hsm-token", "", "`LABEL` of the module's token; the default is "+keystore.DefaultLabel)
	flags.StringVar(&s.PINFile, "hsm-pin", "", "read the token's PIN from this `FILE`")
	flags.BoolVar(&s.Wrap, "hsm-wrap", false,
		"use the module only to wrap the keys, so that they take up none of its storage")
}

// chooseToken validates the flags and returns the settings for a new server's key storage: a TPM, a PKCS#11 module,
// or SoftHSM on disk, which is the zero value. Paths are made absolute, because the service has a different working
// directory.
func chooseToken(flags keystore.Settings, dir string) (chosen keystore.Settings, err error) {
	wantsTPM := flags.TPM != "" && flags.TPM != none
	hasModuleFlags := flags != keystore.Settings{TPM: flags.TPM}
	serviceLacksTPM := wantsTPM && dir == defaultDir && !managedTPM.MatchString(flags.TPM)

	switch {
	case flags.Module != "" && wantsTPM:
		return chosen, errors.New("--hsm and --tpm are mutually exclusive")
	case flags.Module != "":
		return chooseModule(flags)
	case hasModuleFlags:
		return chosen, errors.New("--hsm-pin, --hsm-token and --hsm-wrap need --hsm")
	case directTPM.MatchString(flags.TPM) || serviceLacksTPM:
		return chosen, fmt.Errorf("--tpm needs a device like %s, not %q", defaultTPM, flags.TPM)
	case wantsTPM:
		chosen.TPM, err = filepath.Abs(flags.TPM)
		return chosen, err
	case flags.TPM == "" && dir == defaultDir:
		// Without flags, the service tries the TPM, and uses SoftHSM if this fails at the first start.
		return keystore.Settings{TPM: defaultTPM, Optional: true}, nil
	}
	return chosen, nil
}

// chooseModule is [chooseToken] for a PKCS#11 module.
func chooseModule(flags keystore.Settings) (chosen keystore.Settings, err error) {
	if flags.PINFile == "" {
		return chosen, errors.New("--hsm needs --hsm-pin")
	}
	chosen = keystore.Settings{Module: flags.Module, Label: cmp.Or(flags.Label, keystore.DefaultLabel), Wrap: flags.Wrap}

	// The system searches for a library whose name has no slash.
	if strings.Contains(flags.Module, "/") {
		chosen.Module, err = filepath.Abs(flags.Module)
		if err != nil {
			return chosen, err
		}
	}
	chosen.PINFile, err = filepath.Abs(flags.PINFile)
	return chosen, err
}

// updateToken returns the key storage (TPM, HSM or disk) for a server that is already configured. Until the server has
// created its keys, the flags may select different storage, so that a mistake can be corrected after a failed start.
// After that, flags that differ from the old settings are an error.
func updateToken(old, flags keystore.Settings, dir string) (keystore.Settings, error) {
	if !hasKeys(dir) {
		return chooseExistingToken(flags, dir)
	}

	token, err := chooseToken(flags, dir)
	if err != nil {
		return old, upUsageError(err)
	}

	// No flag sets Optional, so it must not count as a difference.
	token.Optional = old.Optional
	if token != old {
		hint := wrongFlagsHint(dir) + ". Otherwise " + startOverHint
		return old, withHint(errors.New("this server's HSM or TPM is already chosen"), hint)
	}
	return old, nil
}

// wrongFlagsHint advises the operator to delete the settings file if it was recreated with the wrong flags. Such a file
// may point to the wrong HSM or TPM.
func wrongFlagsHint(dir string) string {
	return "if " + settingsFile(dir) + " was recreated with the wrong flags, delete it"
}

// chooseExistingToken selects the key storage like [chooseToken], and also checks that the required PIN file, TPM
// device or PKCS#11 library exists.
func chooseExistingToken(flags keystore.Settings, dir string) (keystore.Settings, error) {
	token, err := chooseToken(flags, dir)
	if err != nil {
		return token, upUsageError(err)
	}

	needed := []string{token.PINFile}
	if !token.Optional {
		needed = append(needed, token.TPM)
	}
	if filepath.IsAbs(token.Module) {
		needed = append(needed, token.Module)
	}
	for _, path := range needed {
		if _, err := os.Stat(path); path != "" && errors.Is(err, os.ErrNotExist) {
			return token, upUsageError(fmt.Errorf("%s does not exist", path))
		}
	}
	return token, nil
}

// hasKeys reports whether the server in dir has created its keys. When in doubt, it returns true.
func hasKeys(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, "ledger"))
	return !errors.Is(err, os.ErrNotExist) || keystore.Created(dir)
}

// openKeys opens the server's key store, creating the keys on the first start. It adds advice for the operator to
// known errors.
func openKeys(dir string, s keystore.Settings) (*keystore.Store, error) {
	store, err := keystore.Open(dir, s)

	// A ledger shows that the server has run before. Missing keys are then lost, and must not be recreated.
	_, ledgerErr := os.Stat(filepath.Join(dir, "ledger"))
	if errors.Is(err, keystore.ErrNoIdentity) && errors.Is(ledgerErr, os.ErrNotExist) {
		store, err = keystore.Create(dir, s)
	}
	if err == nil {
		return store, nil
	}

	// This comes first, because unreadable keys look as if they were lost.
	aboutPIN := errors.Is(err, keystore.ErrPINFile) || errors.Is(err, hsm.ErrPIN)
	if denied := explainAccess(err, s.Module); denied != nil && !aboutPIN {
		return nil, denied
	}

	switch {
	case errors.Is(err, keystore.ErrOtherToken):
		return nil, withHint(err,
			"connect the right one, or "+wrongFlagsHint(dir)+". If the keys are lost, "+startOverHint)
	case errors.Is(err, hsm.ErrNoToken) && hasKeys(dir):
		return nil, withHint(err, "this server's keys are in that token, so connect it. Also, "+accessHint(s.Module)+"\n  "+
			"Only if the token is permanently lost, "+startOverHint)
	case errors.Is(err, keystore.ErrNoIdentity):
		return nil, withHint(err, startOverHint)
	case errors.Is(err, keystore.ErrNoSoftHSM):
		return nil, withHint(err, "install it: apt install softhsm2")
	case errors.Is(err, keystore.ErrPINFile) && errors.Is(err, os.ErrNotExist) && s.Module != "":
		return nil, withHint(err, "keep the file in /etc, because the service cannot see /root, /home or /tmp")
	case errors.Is(err, keystore.ErrPINFile):
		pin := s.PINPath(dir)
		return nil, withHint(err, "only the server may read it: sudo chown coffer-vault "+pin+" && sudo chmod 600 "+pin)
	case errors.Is(err, hsm.ErrHiddenResult):
		return nil, withHint(err, "AWS CloudHSM and a Thales Luna in its default configuration cannot be used. Use another HSM, or the TPM")
	case errors.Is(err, hsm.ErrProbe) && s.Wrap:
		return nil, withHint(err, "most modules work only without --hsm-wrap")
	case s.Module != "" && dir == defaultDir && sandboxHint(err, s.Module) != "":
		return nil, withHint(err, sandboxHint(err, s.Module))
	}
	return nil, err
}

// describeKeys returns a sentence that says where the keys of a server are.
func describeKeys(at keystore.Location) string {
	switch {
	case at.TPM:
		return "The keys are in this computer's TPM. If a firmware update clears it, replace the server."
	case at.HSM != "":
		return fmt.Sprintf("The keys are in the HSM %q.", at.HSM)
	case at.NoTPM != "":
		return "The keys are on this disk, because this computer has no usable TPM."
	}
	return "The keys are on this disk."
}
