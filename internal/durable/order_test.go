package durable_test

import (
	"bytes"
	"errors"
	"os"
	"testing"

	"coffer/internal/durable"
	"coffer/test/testtrace"
)

func TestSyncOrder(t *testing.T) {
	if !testtrace.Enter(t) {
		return
	}
	top := t.TempDir()
	dir := top + "/a/b"
	file := dir + "/file"
	secret := bytes.Repeat([]byte("secret"), 1000)

	trace := testtrace.Record(t, func() error { return durable.MkdirAll(dir, 0o700) })
	trace.Want("mkdir "+top+"/a", "sync "+top, "mkdir "+dir, "sync "+top+"/a")

	// The content is durable before it has the name, and the name before WriteFile returns.
	trace = testtrace.Record(t, func() error { return durable.WriteFile(file, secret, 0o600) })
	trace.Want("write *.tmp*", "sync *.tmp*", "rename *.tmp* "+file, "sync "+dir)

	trace = testtrace.Record(t, func() error {
		f, err := os.OpenFile(file, os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		return errors.Join(durable.Overwrite(f), f.Close())
	})
	trace.Want("write "+file, "sync "+file)
	if got, err := os.ReadFile(file); err != nil || len(got) != len(secret) || bytes.Contains(got, []byte("secret")) {
		t.Errorf("the file was not overwritten completely: %v", err)
	}
}
