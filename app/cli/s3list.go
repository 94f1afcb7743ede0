package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"coffer/app/gateway"
	"coffer/daemon"
	"coffer/internal/action"
	"coffer/machine"
)

func (c *cli) s3ListCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Short: "List the buckets",
		Long:  `List each bucket with its size, whether it is backed up, and the access keys that may use it.`,
		RunE:  c.withMachine(func(ctx context.Context, m *machine.Machine, _ []string) error { return c.s3List(ctx, m) }),
	}
}

// listedBucket is an element of the output of "s3 list" with --json.
type listedBucket struct {
	daemon.BucketStatus
	Counted    bool     `json:"counted"`     // false: the gateway has just started, so the amounts are still 0
	AccessKeys []string `json:"access_keys"` // that may use the bucket
}

func (c *cli) s3List(ctx context.Context, m *machine.Machine) error {
	health, err := gateway.Buckets(ctx, m)
	if err != nil {
		return err
	}
	if len(health.Buckets) == 0 {
		c.note("There are no buckets. To create one: %s", action.AddBucket)
	}

	all := []listedBucket{}
	t := c.table()
	for _, status := range health.Buckets {
		b := listedBucket{BucketStatus: status, Counted: health.Counted, AccessKeys: []string{}}
		for _, k := range gateway.KeysOf(&m.Settings.S3, b.Name) {
			b.AccessKeys = append(b.AccessKeys, k.AccessKey)
		}
		all = append(all, b)
		fmt.Fprintln(t, strings.Join(b.columns(), "\t"))
	}
	return errors.Join(c.emitJSON(all), t.Flush())
}

// columns returns the name, the content, the properties and the keys of b.
func (b listedBucket) columns() []string {
	content := b.Objects.Describe("object")
	if b.OldVersions.Count > 0 {
		content += ", " + b.OldVersions.Describe("old version")
	}
	if !b.Counted {
		content = "not counted yet"
	}

	properties := "backed up"
	if !b.BackedUp {
		properties = "no backup"
	}
	if b.PublicReads {
		properties += ", public reads"
	}
	if b.ObjectLock {
		properties += ", Object Lock"
	}

	keys := "keys: " + strings.Join(b.AccessKeys, " ")
	if len(b.AccessKeys) == 0 {
		keys = "no access key"
	}
	return []string{b.Name, content, properties, keys}
}
