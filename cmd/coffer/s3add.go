package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/service"
)

func (a *app) s3AddCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "add NAME",
		Short: "Create a bucket that backs itself up",
		Long: `Add creates the bucket NAME, and an access key of the same name that opens only this bucket.
The service then backs the bucket up to all targets. Add prints the settings for your program,
including the secret key.

It turns the endpoint on if necessary. The service must run. If the bucket or its key exists,
add keeps it, so you can type the command again to see the settings.`,
		Example: "  coffer s3 add photos",
		Args:    arguments(1, 1),
		RunE: a.onToWrite(func(ctx context.Context, m *machine.Machine, args []string) error {
			return a.s3Add(ctx, m, args[0])
		}),
	}
}

// s3BucketAdded is the output of "s3 add" with --json.
type s3BucketAdded struct {
	s3Access
	Bucket string `json:"bucket"`
}

// s3Add creates a bucket that backs itself up, and prints the settings that an S3 program needs for it.
func (a *app) s3Add(ctx context.Context, m *machine.Machine, name string) error {
	m, err := a.addBucket(ctx, m, name)
	if err != nil {
		return err
	}
	access, err := a.accessOf(ctx, m, name)
	if err != nil {
		return err
	}

	s3 := &m.Settings.S3
	var targets []string
	for _, t := range m.Targets() {
		targets = append(targets, strconv.Quote(t.Name))
	}
	a.done("The bucket %q is ready. Its objects are stored at %q.", name, s3.Target)
	a.printText("  It is backed up to %s every few minutes.", human.And(targets))
	if len(targets) == 1 {
		a.note("! If %q is lost, the bucket and its backups are lost together.", s3.Target)
		a.note("  Add another disk, bucket or server: coffer target add")
	}

	a.printText("\nSettings for your program:")
	w := a.table()
	fmt.Fprintf(w, "  Endpoint\t%s\n", access.Endpoint)
	if s3.Everywhere() {
		fmt.Fprintf(w, "  in containers\t%s\n", urlInContainers(s3))
	}
	fmt.Fprintf(w, "  Region\t%s\n", access.Region)
	fmt.Fprintf(w, "  Bucket\t%s\n", name)
	fmt.Fprintf(w, "  Access key\t%s\n", access.AccessKey)
	fmt.Fprintf(w, "  Secret key\t%s\n", access.SecretKey)
	fmt.Fprintf(w, "  Path style\ton\n")
	if err := w.Flush(); err != nil {
		return err
	}

	a.note("\nIn a shell: %s", a.evalLine(name))
	if !s3.Everywhere() {
		a.note("For programs in containers: coffer s3 on --containers")
	}
	return a.answer(s3BucketAdded{s3Access: access, Bucket: name})
}

// addBucket creates a bucket, its access key and its backup, as far as they are missing. So it can continue after an
// interruption. It returns the machine with the new settings.
func (a *app) addBucket(ctx context.Context, m *machine.Machine, name string) (*machine.Machine, error) {
	hasKey, err := hasBucketKey(&m.Settings.S3, name)
	if err != nil {
		return nil, err
	}

	// Only the service can create a bucket, so change nothing unless it runs.
	if _, err := service.NewClient(m.Settings.Control).Status(ctx); err != nil {
		return nil, fmt.Errorf("creating the bucket %q: %w", name, err)
	}

	const listen, takeOver = "", false
	if err := a.prepareEndpoint(ctx, m, listen, takeOver); err != nil {
		return nil, err
	}
	if !hasKey {
		if _, err := a.saveAccessKey(m, bucketKey(name), newSecret()); err != nil {
			return nil, err
		}
	}

	// Read the settings again, because they now contain the endpoint and the key.
	if m, err = a.openToWrite(); err != nil {
		return nil, err
	}
	if err := a.testEndpoint(ctx, m); err != nil {
		return nil, err
	}

	// The program's own key creates the bucket, which shows that the printed settings work.
	if err := m.CreateBucket(ctx, name); err != nil {
		return nil, err
	}

	if !m.Settings.BacksUpBucket(name) {
		if err := config.Add(a.configFile, &config.User{Folders: []config.Folder{{Bucket: name}}}); err != nil {
			return nil, err
		}
	}
	return m, a.reloadService(ctx, m.Settings)
}

// bucketKey returns the access key that belongs to a bucket.
func bucketKey(name string) config.S3Key {
	return config.S3Key{AccessKey: name, Buckets: []string{name}}
}

// hasBucketKey reports whether the access key of a bucket exists. It returns an error if the name is not valid, or if a
// key of this name has other rights.
func hasBucketKey(s3 *config.S3, name string) (bool, error) {
	if err := machine.CheckBucketName(name); err != nil {
		return false, usageError{err}
	}

	k, notFoundErr := findKey(s3, name)
	if notFoundErr != nil {
		return false, nil
	}
	if k.Rights == "read" || !slices.Equal(k.Buckets, []string{name}) {
		err := usagef("there is an access key %q already, which has other rights", name)
		return false, hint(err, fmt.Sprintf("For a new bucket, choose another name.\n"+
			"To back up a bucket that exists, add these lines with coffer config edit:\n[[folder]]\nbucket = %q", name))
	}
	return true, nil
}

// urlInContainers returns the address at which containers on this machine reach the endpoint.
func urlInContainers(s3 *config.S3) string {
	return strings.Replace(s3.URL(), "127.0.0.1", "host.docker.internal", 1)
}
