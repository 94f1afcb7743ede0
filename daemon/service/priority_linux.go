package service

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"sync"

	"go.uber.org/zap"
	"golang.org/x/sys/unix"
)

// Backups must stay out of the user's way, but applications wait for the S3 gateway. Since both run in one process, the service
// has a background priority unless the gateway is on.
//
// The weights of its control group decide wherever systemd has the controllers for them. Elsewhere, the nice value does, from which
// Linux also derives the I/O priority. The units leave that value to the service, because a user's process can never lower it again.
const (
	backgroundWeight = 20 // as in the units
	normalWeight     = 100
	backgroundNice   = 10
)

// initialNice returns the nice value that the process was started with.
var initialNice = sync.OnceValues(func() (int, error) {
	priority, err := unix.Getpriority(unix.PRIO_PROCESS, 0)
	return 20 - priority, err // see getpriority(2)
})

// adjustPriority makes the priority of coffer.service follow the gateway until ctx is done.
func (s *service) adjustPriority(ctx context.Context) {
	if !runsAsUnit() {
		return
	}

	events := s.Subscribe(ctx)
	hasGateway := func() bool { return s.Machine().Settings.S3.Listen != "" }
	for isFirst := true; ctx.Err() == nil; isFirst = false {
		serves := hasGateway()
		err := setNice(serves)

		// A service that only makes backups keeps the weights of its unit, which the administrator may have changed.
		if serves || !isFirst {
			err = errors.Join(err, setWeights(ctx, serves))
		}
		if err != nil && ctx.Err() == nil {
			s.Machine().Log.Warn("the service may have the wrong priority until it restarts", zap.Error(err))
		}

		for ctx.Err() == nil && hasGateway() == serves {
			select {
			case <-events:
			case <-ctx.Done():
			}
		}
	}
}

// runsAsUnit reports whether this process belongs to coffer.service.
func runsAsUnit() bool {
	groups, err := os.ReadFile("/proc/self/cgroup")
	return err == nil && hasSystemd() && bytes.Contains(groups, []byte("/coffer.service\n"))
}

func setNice(serves bool) error {
	nice, err := initialNice()
	if err != nil {
		return fmt.Errorf("reading the nice value: %w", err)
	}
	if !serves {
		nice = max(nice, backgroundNice)
	}

	// Each thread has its own value. The process group covers all of them, and helpers such as ssh.
	if err := unix.Setpriority(unix.PRIO_PGRP, 0, nice); err != nil {
		return fmt.Errorf("setting the nice value %d: %w", nice, err)
	}
	return nil
}

func setWeights(ctx context.Context, serves bool) error {
	weight := backgroundWeight
	if serves {
		weight = normalWeight
	}
	return systemctl(ctx, "set-property", "--runtime", fmt.Sprint("CPUWeight=", weight), fmt.Sprint("IOWeight=", weight))
}
