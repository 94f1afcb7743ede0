package soak

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/lifecycle"

	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// listAt returns the snapshots that m finds at a place, newest first.
func (s *system) listAt(m *testuser.Machine, p place) ([]listed, error) {
	r := s.coffer(s.t.Context(), m, "history", "--target", p.target, "--json")
	var all []listed
	if r.status != 0 || !r.decode(&all) {
		return nil, errors.New(r.String())
	}
	return slices.DeleteFunc(all, func(l listed) bool { return filepath.Base(l.Folder) != filepath.Base(p.source.path) }), nil
}

// errNotRestored means that a restore has failed, and has said so.
var errNotRestored = errors.New("a snapshot does not restore")

// stillListed reports whether m finds the snapshot now.
func (s *system) stillListed(m *testuser.Machine, p place, l listed) (bool, error) {
	listing, err := s.listAt(m, p)
	return slices.ContainsFunc(listing, func(other listed) bool { return other.ID == l.ID }), err
}

// restoreAt restores a snapshot on m, compares it with the model, and returns its files.
func (s *system) restoreAt(m *testuser.Machine, p place, l listed) (files, error) {
	dir := m.Path(fmt.Sprint("restored-", serial.Add(1)))
	defer os.RemoveAll(dir)
	r := s.coffer(s.t.Context(), m, "restore", l.Folder, "--target", p.target, "--at", l.ID, "--to", dir, "--json")
	if r.status == statusDamage {
		// Only a deletion during the restore explains this. If the target is offline now, the next audit will tell.
		if there, err := s.stillListed(m, p, l); err == nil && there {
			return nil, fmt.Errorf("a listed snapshot is damaged: %v", r)
		}
	}
	unsaved, onlyUnsaved := unsavedFiles(r)
	madeOnFullDisk := p.target == "disk" && onlyUnsaved
	if r.status != 0 && !madeOnFullDisk {
		return nil, fmt.Errorf("%w: %v", errNotRestored, r)
	}

	got, err := readFiles(filepath.Join(dir, filepath.Base(l.Folder)))
	if err == nil {
		err = s.ledger.verify(p, l, got, unsaved, r.from)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %v", err, r)
	}
	s.count("snapshots restored and compared", 1)
	return got, nil
}

// unsavedFiles returns the files that a restore reports as never saved, and whether that is the only reason why it is incomplete.
func unsavedFiles(r result) (names []string, only bool) {
	var printed struct {
		Gaps     []struct{ Kind, Text string }
		Restored []struct {
			Path   string
			Failed []struct{ Path string }
		}
	}
	if r.status != statusIncomplete || !r.decode(&printed) || len(printed.Gaps) == 0 || len(printed.Restored) != 1 {
		return nil, false
	}
	for _, gap := range printed.Gaps {
		// If another backup has the file, the gap's kind says that instead.
		if gap.Kind != "never saved" && !strings.Contains(gap.Text, "did not fit on the full target") {
			return nil, false
		}
	}
	for _, file := range printed.Restored[0].Failed {
		names = append(names, strings.TrimPrefix(file.Path, printed.Restored[0].Path+"/"))
	}
	return names, true
}

// settle waits until the status says that everything is backed up, which the audit then has to confirm.
func (s *system) settle() time.Time {
	// A lifecycle rule that has not run yet would change the bucket during the audit.
	testuser.Retry(s.t, "removing the lifecycle rules", func() error {
		return s.client.SetBucketLifecycle(s.t.Context(), bucket, lifecycle.NewConfiguration())
	})

	// The changes in a bucket would wait for five minutes.
	s.laptop.WaitForOutput(0, "", "coffer", "backup", s.objects.path)
	testuser.Retry(s.t, "a good status", func() error {
		// The headline alone would not do, because it tolerates the few seconds for which changes wait.
		r := s.coffer(s.t.Context(), s.laptop, "status", "--json")
		var status struct {
			Text     string
			Problems []struct{ Cause string }
			Service  struct {
				Targets []struct{ Backups []struct{ State string } }
			}
		}
		good := r.decode(&status) && r.status == 0 && strings.HasPrefix(status.Text, "✓ Everything is backed up")
		for _, t := range status.Service.Targets {
			for _, b := range t.Backups {
				good = good && b.State == "idle"
			}
		}

		// After repeated failures on a full disk, the service waits for up to an hour. Whoever has made room would not.
		for _, p := range status.Problems {
			if p.Cause == "full" {
				s.coffer(s.t.Context(), s.laptop, "backup")
			}
		}
		if !good {
			return errors.New(r.String())
		}
		return nil
	})

	now := time.Now()
	s.ledger.update(func() { s.ledger.settled = append(s.ledger.settled, now) })
	return now
}

// audit compares what a new machine gets back with all that coffer has acknowledged. Nothing may have changed since the time
// at which the laptop was settled.
func (s *system) audit(settled time.Time) (snapshotErr, objectErr error) {
	m := s.newMachine()
	defer os.RemoveAll(m.Home)
	m.Write("card", s.laptop.Must("coffer", "password", "--card"))

	r := s.coffer(s.t.Context(), m, "recover", "--yes", "--target", s.cloud, "--card", "card", "--password-file", "password")
	got, err := readFiles(m.Path("files"))
	if err == nil {
		err = s.folder.compare(got, period{settled, settled})
	}
	if r.status != 0 || err != nil {
		snapshotErr = fmt.Errorf("the recovery is incomplete (%w): %v", err, r)
	}
	s.count("recoveries by password", 1)

	for _, p := range s.places {
		if err := s.auditSnapshots(m, p, settled); err != nil {
			snapshotErr = errors.Join(snapshotErr, fmt.Errorf("%s at %s: %w", p.source.path, p.target, err))
		}
	}
	return snapshotErr, s.auditObjects(m, settled)
}

// auditSnapshots checks that m finds every snapshot that is owed at a place, and can restore each that it finds. The newest must
// have the state that the status called backed up.
func (s *system) auditSnapshots(m *testuser.Machine, p place, settled time.Time) error {
	listing, err := s.listAt(m, p)
	if err != nil {
		return err
	}
	expired, deleted, lost := s.ledger.missing(p, listing)
	s.count("snapshots expired at "+p.target, expired)
	s.count("snapshots deleted at "+p.target, deleted)
	if len(lost) > 0 {
		return fmt.Errorf("these snapshots are lost: %s", strings.Join(lost, ", "))
	}

	if len(listing) == 0 {
		return errors.New("there is no snapshot")
	}
	newest, err := s.restoreAt(m, p, listing[0])
	if err != nil {
		return err
	}
	if err := p.source.compare(newest, period{settled, settled}); err != nil {
		return fmt.Errorf("the status was good, but in the newest snapshot, %w", err)
	}

	for _, l := range listing[1:] {
		_, err := s.restoreAt(m, p, l)
		if errors.Is(err, errNotRestored) {
			// The service may just have expired it, which the next audit would judge.
			if there, listErr := s.stillListed(m, p, l); listErr == nil && !there {
				continue
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// auditObjects lets m take the gateway over, reads the bucket with rclone, and hands the gateway back to the laptop.
func (s *system) auditObjects(m *testuser.Machine, settled time.Time) error {
	// This machine must not compete with the laptop for its ports, nor continue its backups.
	address := testuser.FreeAddress(s.t)
	ports := strings.NewReplacer(s.gateway, address, s.service.metrics, testuser.FreeAddress(s.t))
	m.Write("coffer.toml", ports.Replace(m.Read("coffer.toml")))
	m.Must("coffer", "remove", m.Path("files"))
	m.Must("coffer", "remove", s.objects.path)

	successor := &server{name: "successor", machine: m, command: []string{"coffer", "service"}}
	s.start(successor)
	defer s.laptop.WaitForOutput(0, "", "coffer", "s3", "on", "--yes")
	defer successor.Stop()
	m.WaitForOutput(0, "✓", "coffer", "s3", "on", "--yes")

	// The laptop will adopt this machine's last choice for the bucket.
	m.Must("coffer", "pause")
	m.Must("coffer", "s3", "add", bucket, "--backup")

	m.Env = append(m.Env, "AWS_ACCESS_KEY_ID="+bucket, "AWS_SECRET_ACCESS_KEY="+s.secretKey)
	testfiles.Must(s.t, os.Mkdir(m.Path("objects"), 0o700))
	_, stderr, status := m.Run(testuser.Program(s.t, "rclone"), "copy", ":s3:"+bucket, "objects", "--retries", "1", "--low-level-retries", "1",
		"--s3-provider", "Other", "--s3-env-auth", "--s3-endpoint", "http://"+address)
	if status != 0 {
		return fmt.Errorf("the bucket cannot be read: %s", stderr)
	}
	got, err := readFiles(m.Path("objects"))
	if err != nil {
		return err
	}
	s.count("objects compared after a takeover", len(got))
	return s.objects.compare(got, period{settled, settled})
}
