package objects

import (
	"path/filepath"
	"testing"

	"coffer/test/testtrace"
)

func TestSyncOrder(t *testing.T) {
	if !testtrace.Enter(t) {
		return
	}
	s := newStore(t)
	s.bucket("bucket", "")
	s.must(s.put("key", []byte("old")))
	syncIndex := "sync " + filepath.Join(s.config.Dir, "index", "*.log")

	// The intent comes before the upload, and the commit before the old file is deleted.
	old := "*" + filepath.Base(s.fileOf("key", "")) + "*"
	trace := testtrace.Record(t, func() error { return s.put("key", []byte("new")) })
	trace.Want(syncIndex, "rename */storage/*", syncIndex, "remove "+old)

	trace = testtrace.Record(t, func() error {
		_, err := s.Delete(t.Context(), DeleteRequest{Bucket: "bucket", Key: "key"})
		return err
	})
	trace.Want(syncIndex, "remove */storage/*", syncIndex)

	// A small part is durable in the spool before the index lists it.
	upload, err := s.StartUpload(t.Context(), &Write{Bucket: "bucket", Key: "key"}, "", "")
	s.must(err)
	trace = testtrace.Record(t, func() error {
		_, err := s.PutPart(t.Context(), "bucket", "key", upload, 1, content("part"))
		return err
	})
	spool := s.spoolDir()
	trace.Want("write "+spool+"/*", "sync "+spool+"/*", "sync "+spool, syncIndex)
}
