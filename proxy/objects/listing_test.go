package objects

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"

	"coffer/upstream"
)

// nameList is a backend that lists sorted names, and calls before for each one.
type nameList struct {
	upstream.Backend
	names  []string
	before func(ctx context.Context, after, name string) error
}

func (l nameList) List(ctx context.Context, _, after string, fn func(upstream.Info) error) error {
	for _, name := range l.names {
		if name <= after {
			continue
		}
		if err := l.before(ctx, after, name); err != nil {
			return err
		}
		if err := fn(upstream.Info{Name: name}); err != nil {
			return err
		}
	}
	return nil
}

// nameCollector passes on the names that it has received when it is flushed.
type nameCollector struct {
	names []string
	done  func([]string)
}

func (c *nameCollector) add(info upstream.Info) error {
	c.names = append(c.names, info.Name)
	return nil
}

func (c *nameCollector) flush() error {
	c.done(c.names)
	return nil
}

// Each file is listed exactly once, however fast the sections are, or else the listing fails.
func TestListInSections(t *testing.T) {
	names := []string{"s/!", "s/0/0/a", "s/0/1/a", "s/8", "s/8/0/a", "s/8bucket/b", "s/index/base", "s/v/v/a", "s/zzz"}
	errFailed := errors.New("failed")
	lastIsListed := make(chan struct{})

	for name, tt := range map[string]struct {
		before  func(ctx context.Context, after, name string) error
		wantErr error
	}{
		"any speed": {before: func(context.Context, string, string) error { return nil }},
		"the first waits for the last": {before: func(_ context.Context, after, name string) error {
			if after == "s/v" && name == "s/zzz" {
				close(lastIsListed)
			}
			if after != "s/v" && name != names[0] {
				<-lastIsListed
			}
			return nil
		}},
		"the others hang": {before: func(ctx context.Context, after, _ string) error {
			if after != "" {
				<-ctx.Done()
			}
			return ctx.Err()
		}},
		"one file fails": {wantErr: errFailed, before: func(_ context.Context, _, name string) error {
			if strings.HasPrefix(name, "s/index") {
				return errFailed
			}
			return nil
		}},
	} {
		var mu sync.Mutex
		var got []string
		collect := func(names []string) {
			mu.Lock()
			defer mu.Unlock()
			got = append(got, names...)
		}
		newReader := func() listingReader { return &nameCollector{done: collect} }

		err := listInSections(t.Context(), nameList{names: names, before: tt.before}, "s/", len(hashDigits), newReader)
		slices.Sort(got)
		if !errors.Is(err, tt.wantErr) || (err == nil && !slices.Equal(got, names)) {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
}
