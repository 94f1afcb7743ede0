package machine

import (
	"fmt"
	"os"
	"path/filepath"

	"coffer/internal/durable"
)

// specificationFolder has the documents that specify the formats, in an installation and in the folder of a target.
// Their names contain the version, so an older coffer never replaces the documents of a newer one.
const specificationFolder = "specification"

// copySpecification copies the documents that are missing or differ from the folder from to the folder to.
func copySpecification(from, to string) error {
	documents, err := os.ReadDir(from)
	if err != nil {
		return err
	}

	// A symlink could lead to any folder.
	if info, err := os.Lstat(to); err == nil && !info.IsDir() {
		return fmt.Errorf("%s is not a folder", to)
	}
	if err := durable.MkdirAll(to, 0o700); err != nil {
		return err
	}

	for _, document := range documents {
		text, err := os.ReadFile(filepath.Join(from, document.Name()))
		if err != nil {
			return err
		}

		file := filepath.Join(to, document.Name())
		if hasContent(file, text) {
			continue
		}
		if err := durable.WriteFile(file, text, 0o600); err != nil {
			return err
		}
	}
	return nil
}
