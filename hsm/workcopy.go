//go:build linux

package hsm

import (
	"archive/zip"
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"coffer/internal/durable"
)

// SoftHSM rewrites token.object on every login without fsync, so a crash can leave the file empty and lose all keys.
// The library is therefore given only a working copy. The durable files are kept in a single zip archive, which also
// provides checksums.

const confVariable = "SOFTHSM2_CONF"

// copyDir returns the folder for the working copy of the SoftHSM token.
func (c *Config) copyDir() string { return filepath.Join(c.RunDir, "token.copy") }

func (c *Config) tokensDir() string { return filepath.Join(c.copyDir(), "tokens") }

// makeEmptyCopy creates an empty working directory for the token and points SoftHSM at it with an environment variable.
func (c *Config) makeEmptyCopy() error {
	if strings.ContainsAny(c.copyDir(), "=#\r\n") {
		return fmt.Errorf("hsm: SoftHSM cannot read the folder name %q in its configuration", c.copyDir())
	}
	if err := c.recreateCopyDir(); err != nil {
		return fmt.Errorf("hsm: preparing the copy of the token: %w", err)
	}
	return nil
}

// recreateCopyDir empties the working copy's folder, writes a SoftHSM configuration file there and points
// SOFTHSM2_CONF at it.
func (c *Config) recreateCopyDir() error {
	if err := os.RemoveAll(c.copyDir()); err != nil {
		return err
	}
	if err := os.MkdirAll(c.tokensDir(), 0o700); err != nil {
		return err
	}

	conf := filepath.Join(c.copyDir(), "softhsm2.conf")
	text := "directories.tokendir = " + c.tokensDir() + "\n" +
		"objectstore.backend = file\n" +
		"log.level = ERROR\n" +
		"slots.removable = false\n" +
		"library.reset_on_fork = true\n"
	if err := os.WriteFile(conf, []byte(text), 0o600); err != nil {
		return err
	}

	// Avoid a redundant Setenv, because C code may be reading the environment.
	if os.Getenv(confVariable) == conf {
		return nil
	}
	return os.Setenv(confVariable, conf)
}

// unpackCopy unpacks the saved SoftHSM token into a fresh working directory. It fails if the archive is corrupt.
func (c *Config) unpackCopy() error {
	files, err := zip.OpenReader(c.TokenFile)
	if err != nil {
		return fmt.Errorf("hsm: opening the token %s: %w", c.TokenFile, err)
	}
	defer files.Close()

	if err := c.makeEmptyCopy(); err != nil {
		return err
	}
	if err := os.CopyFS(c.tokensDir(), files); err != nil {
		return fmt.Errorf("hsm: copying the token %s: %w", c.TokenFile, err)
	}
	return nil
}

// saveCopy saves the working copy of a newly created SoftHSM token to the durable archive.
func (c *Config) saveCopy() error {
	var b bytes.Buffer
	files := zip.NewWriter(&b)
	if err := errors.Join(files.AddFS(os.DirFS(c.tokensDir())), files.Close()); err != nil {
		return fmt.Errorf("hsm: reading the new token: %w", err)
	}
	return durable.WriteFile(c.TokenFile, b.Bytes(), 0o600)
}
