package soak

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"time"

	"coffer/internal/sleep"
)

// gauges are the metrics that have to level off, each with the growth that counts as noise.
var gauges = []struct {
	name  string
	noise float64
}{
	{"process_resident_memory_bytes", 16 << 20},
	{"go_goroutines", 10},
	{"process_open_fds", 10},
}

// scrape returns the server's current values of the given metrics.
func (v *server) scrape(names ...string) (values []float64, err error) {
	response, err := (&http.Client{Timeout: 10 * time.Second}).Get("http://" + v.metrics + "/metrics")
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		return nil, err
	}

	for _, name := range names {
		line := regexp.MustCompile(`(?m)^` + regexp.QuoteMeta(name) + ` (\S+)$`).FindSubmatch(text)
		if line == nil {
			return nil, fmt.Errorf("%s has no metric %s", v.name, name)
		}
		value, err := strconv.ParseFloat(string(line[1]), 64)
		if err != nil {
			return nil, err
		}
		values = append(values, value)
	}
	return values, nil
}

func (v *server) answers() bool {
	_, err := v.scrape()
	return err == nil
}

// restTime is how long a server gets to close idle connections and to return memory.
const restTime = 5 * time.Minute

// watch samples the server's gauges. The function that it returns stops that, and fails the test if one has kept growing.
func (s *system) watch(v *server) (judge func()) {
	var names []string
	for _, g := range gauges {
		names = append(names, g.name)
	}
	samples := make([][]float64, len(gauges))
	sample := func() {
		values, _ := v.scrape(names...) // a busy server may miss a sample, and judge counts them
		for i, value := range values {
			samples[i] = append(samples[i], value)
		}
	}

	ctx, cancel := context.WithCancel(s.t.Context())
	var group sync.WaitGroup
	group.Go(func() {
		for sleep.For(ctx, 2*time.Second) {
			sample()
		}
	})

	return func() {
		cancel()
		group.Wait()
		if len(samples[0]) < 12 {
			s.t.Errorf("%s has answered only %d requests for its metrics", v.name, len(samples[0]))
			return
		}

		// The gauges follow the load, but only a leak raises their minimum. The first third is left for caches to fill.
		third := len(samples[0]) / 3
		end := time.Now().Add(restTime)
		for i, g := range gauges {
			first, middle := slices.Min(samples[i][:third]), slices.Min(samples[i][third:2*third])
			last := func() float64 { return slices.Min(samples[i][2*third:]) }
			limit := 1.1*middle + g.noise
			for last() > limit && time.Now().Before(end) && sleep.For(s.t.Context(), 2*time.Second) {
				sample()
			}

			s.t.Logf("%s: the minimum of %s was %.0f, %.0f and %.0f", v.name, g.name, first, middle, last())
			if last() > limit {
				s.t.Errorf("%s: %s does not level off", v.name, g.name)
			}
		}
	}
}
