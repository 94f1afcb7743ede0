// Package daemon keeps folders backed up at targets.
//
// Each target has its own backups, schedule, upkeep and problems. A job backs up one folder to one target:
//
//	file changed ──▶ quiet ──┐
//	start, hourly scan ──────┼──▶ due ──▶ backup ──▶ saved
//	disk plugged in ─────────┤     ▲         │
//	"coffer backup" ─────────┘     └─ later ◀┴ failed
//
// Events of the file system only say when a backup is due. Each backup compares all files with the last backup. So if
// an event is lost, the file is saved later, but never forgotten. If a file changes during a backup, the next backup
// saves it.
//
// [Client] controls a running service. It sends HTTP and JSON to the control socket.
package daemon

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"coffer/backup"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/telemetry"
)

var (
	// ErrUnknown means that no folder or target has the name.
	ErrUnknown = errors.New("there is no such folder or target")
	// ErrRunning means that another service uses the same state folder.
	ErrRunning = errors.New("the service is running already")
)

// Repo is the repository at a target. The daemon runs the commands Before and After of a folder.
type Repo interface {
	Backup(ctx context.Context, f config.Folder, o backup.BackupOptions) (*backup.Snapshot, backup.Report, error)
}

// Folder is a directory, a file, or the output of a command. The settings are complete.
type Folder struct {
	config.Folder
	Options backup.BackupOptions
}

// Target is a place that holds complete backups.
type Target struct {
	Name    string // unique
	Kind    string // shown to the user: "USB disk", "folder", "bucket"
	Address string // shown to the user
	Disk    string // UUID of the file system; "": the target is not on an external disk
	Network bool   // backups wait while the battery is low or the network is metered

	// Of names another target. If it is set, this is a second entry for that target, which makes its first backups with
	// a new key. Nobody waits for them, and the status shows them as a part of that target.
	Of string
}

// Config describes a service.
type Config struct {
	Settings
	StateDir string
	Host     string // name of this machine, for the status
	Version  string

	// Open opens the repository at a target. If the user can solve a problem, the error has an [upstream.Hint].
	Open func(ctx context.Context, target string) (Repo, error)
	// Inspect runs whenever a target is connected, even if backups are paused. It returns news for the user,
	// or "". It may be nil.
	Inspect func(target string) string
	// Hold returns why backups over the network must wait, such as "on battery", or "".
	Hold func() string
	// Problems returns the problems that other parts of the process know.
	Problems func() []Problem
	Run      Runner

	Notify     func(Notice)    // sends a message to the user; must not block
	Notified   func() []string // channels that Notify uses, such as "mail"
	TestNotify func(context.Context) []Delivery

	Endpoint func() string                                 // URL of the S3 endpoint, for the status
	Login    func(context.Context) (url string, err error) // makes a link that opens the page once
	Reload   func() Configured                             // reads the settings again, for ReloadSettings

	// CheckObjects checks the objects of the S3 endpoint. It returns the names of the first ones that are lost.
	CheckObjects func(context.Context, ObjectCheck) ([]string, error)

	Control string // path of the control socket; "": the service has none
	Started func() // called when the control socket is open
	Stop    func() // ends the process, for [Client.Stop]; must not block

	Log     *zap.Logger
	Metrics prometheus.Registerer

	system // functions that tests replace
}

// Settings are the part of [Config] that [Daemon.Reload] replaces.
type Settings struct {
	Folders []Folder
	Targets []Target
	Tasks   []Task
	Notify  config.Notify // when the user is told of problems
}

// Daemon is the service.
type Daemon struct {
	c       Config
	log     *zap.Logger
	events  *bus
	metrics *metrics
	state   *state
	started time.Time
	pulse   *telemetry.Pulse
	owed    chan struct{} // closed when runOwed has ended

	ctx context.Context // of Run
	now atomic.Pointer[parts]
	all sync.WaitGroup // the goroutines of all parts

	mu       sync.Mutex    // never held during slow calls; locked after state.mu, and before the locks of targets and jobs
	pauseEnd time.Duration // end of the pause, in time since the machine started; or untilResumed
	stoppers []net.Conn    // see stop; the garbage collector must not close them

	configured Configured
	reloading  sync.Mutex // locked before mu
	looking    sync.Mutex // held by lookForDisks
}

// parts are the folders, targets and jobs that match the settings. They never change.
type parts struct {
	folders []*folder // in the order of the settings
	targets []*target
	jobs    []*job
	running map[[2]string]*part // by the names of the target and the folder; a target and a folder have one name, and a job has both
	notify  config.Notify
}

// New returns a service that does nothing until [Daemon.Run].
func New(c Config) *Daemon {
	if c.clocks == nil {
		c.system = realSystem
	}
	d := &Daemon{
		c: c, log: c.Log, started: time.Now(),
		configured: Configured{Loaded: time.Now()},
		pulse:      telemetry.NewPulse(4 * lookEvery),
		owed:       make(chan struct{}),
		state:      newState(filepath.Join(c.StateDir, "service.json"), c.Log),
	}
	d.state.stamp = d.stamp
	d.now.Store(new(parts))
	d.events = newBus(c.StateDir, c.Log)
	d.metrics = newMetrics(d, c.Metrics)
	return d
}

// Run runs the service until ctx is done. It returns ErrRunning if another service uses the state folder.
func (d *Daemon) Run(ctx context.Context) error {
	unlock, err := lockFolder(d.c.StateDir)
	if err != nil {
		return err
	}
	defer unlock()
	control, err := d.listen()
	if err != nil {
		return err
	}
	d.state.load()
	d.events.load()
	g, ctx := errgroup.WithContext(ctx)
	d.ctx = ctx
	d.continuePause()
	d.runOwed(ctx)
	d.replace(d.c.Settings)
	defer d.state.save()
	defer d.all.Wait()
	if control != nil {
		g.Go(func() error { return d.serveControl(ctx, control) })
	}
	d.c.Started()
	g.Go(func() error { return d.watchConditions(ctx) })
	g.Go(func() error { return d.watchProblems(ctx) })
	g.Go(func() error { return d.c.watchDisks(ctx, d.lookForDisks) })
	return g.Wait()
}

// Alive returns an error if the service is stuck and only a restart helps.
func (d *Daemon) Alive() error { return d.pulse.Check() }

// Busy reports whether a backup runs.
func (d *Daemon) Busy() bool {
	return slices.ContainsFunc(d.now.Load().jobs, func(j *job) bool { age, _, _ := j.running(); return age > 0 })
}

// Reload replaces the settings. Unchanged folders and targets continue without interruption.
func (d *Daemon) Reload(s Settings) {
	d.replace(s)
	for _, j := range d.now.Load().jobs {
		j.retry()
	}
}

// part is the goroutine of a folder, target or job. It runs until cancel is called.
type part struct {
	cancel context.CancelFunc
	ended  chan struct{}
}

// replace starts and stops folders, targets and jobs until they match the settings.
func (d *Daemon) replace(s Settings) {
	old, now := d.now.Load(), &parts{notify: s.Notify, running: make(map[[2]string]*part)}
	begin := make(chan struct{}) // closed when d.now contains the parts that run
	start := func(name [2]string, run func(context.Context)) {
		now.running[name] = d.start(begin, old.running[name], run)
	}
	for _, c := range s.Targets {
		name := [2]string{c.Name, ""}
		t := find(old.targets, func(t *target) bool { return t.c.Name == c.Name })
		if now.running[name] = old.running[name]; t == nil || t.c != c {
			t = newTarget(d, c)
			start(name, t.scheduler.run)
			t.inspect()
		}
		if c.Of == "" {
			t.scheduler.reload(s.Tasks)
		}
		now.targets = append(now.targets, t)
	}
	for _, c := range s.Folders {
		name := [2]string{"", c.Name}
		f := find(old.folders, func(f *folder) bool { return f.c.Name == c.Name })
		if now.running[name] = old.running[name]; f == nil || !reflect.DeepEqual(f.c, c) {
			f = newFolder(d, c)
			start(name, f.run)
		}
		now.folders = append(now.folders, f)
	}
	for _, t := range now.targets {
		for _, f := range now.folders {
			name := [2]string{t.c.Name, f.c.Name}
			j := find(old.jobs, func(j *job) bool { return j.t == t && j.f == f })
			if now.running[name] = old.running[name]; j == nil {
				j = newJob(t, f)
				start(name, j.run)
			}
			now.jobs = append(now.jobs, j)
		}
	}
	d.now.Store(now)
	close(begin)
	for name, p := range old.running {
		if now.running[name] != p {
			p.cancel()
		}
	}
	for _, t := range old.targets {
		if of := t.first(); of != t && !slices.Contains(now.targets, t) { // the last changes may have only the old key
			of.catchUp(0)
		}
	}
}

// start calls run in a goroutine once begin is closed and the part old has ended. old may be nil.
func (d *Daemon) start(begin <-chan struct{}, old *part, run func(context.Context)) *part {
	ctx, cancel := context.WithCancel(d.ctx)
	p := &part{cancel, make(chan struct{})}
	d.all.Go(func() {
		defer close(p.ended)
		defer cancel()
		<-begin
		if old != nil {
			<-old.ended
		}
		run(ctx)
	})
	return p
}

func find[P any](all []*P, is func(*P) bool) *P {
	if i := slices.IndexFunc(all, is); i >= 0 {
		return all[i]
	}
	return nil
}

// Subscribe returns each new event until ctx is done. The channel is never closed. A subscriber that is too slow misses
// events.
func (d *Daemon) Subscribe(ctx context.Context) <-chan Event { return d.events.subscribe(ctx) }

// wakeAll starts the backups that are due.
func (d *Daemon) wakeAll() {
	for _, j := range d.now.Load().jobs {
		j.wake.send()
	}
}

// stopAll stops the running backups and tasks.
func (d *Daemon) stopAll(why error) {
	for _, t := range d.now.Load().targets {
		t.stop(why)
	}
}

// Backup backs up folders now, and waits until all backups have ended. It returns the last event of each folder at each
// target. fn is called with each event, and may be nil. If ctx ends first, Backup returns, but the backups continue.
func (d *Daemon) Backup(ctx context.Context, q BackupRequest, fn func(Event)) ([]Event, error) {
	jobs, err := d.choose(q.Folders)
	if err != nil { // the user may have added the folder to the settings a moment ago
		d.ReloadSettings()
		jobs, err = d.choose(q.Folders)
	}
	if err != nil {
		return nil, err
	}
	listening, cancel := context.WithCancel(ctx)
	defer cancel()
	events := d.Subscribe(listening)
	done := make(chan Event, len(jobs))
	for _, j := range jobs {
		j.ask(request{done, q})
	}
	hear := func(e Event) {
		ours := slices.ContainsFunc(jobs, func(j *job) bool { return j.f.c.Name == e.Folder && j.t.c.Name == e.Target })
		if fn != nil && ours && !e.final() {
			fn(e)
		}
	}
	var last []Event
	for len(last) < len(jobs) {
		select {
		case <-ctx.Done():
			return last, ctx.Err()
		case e := <-events:
			hear(e)
		case e := <-done:
			for range len(events) { // the events before e
				hear(<-events)
			}
			last = append(last, e)
			if fn != nil {
				fn(e)
			}
		}
	}
	return last, nil
}

// choose returns the jobs of the named folders. It leaves out unplugged disks, unless there is no other target.
func (d *Daemon) choose(folders []string) ([]*job, error) {
	now := d.now.Load()
	for _, name := range folders {
		if find(now.folders, func(f *folder) bool { return f.c.Name == name }) == nil {
			return nil, fmt.Errorf("%w: %q", ErrUnknown, name)
		}
	}
	var here, away []*job
	for _, j := range now.jobs {
		switch {
		case len(folders) > 0 && !slices.Contains(folders, j.f.c.Name), j.t.c.Of != "":
		case j.t.isHere() || j.t.c.Disk == "": // if a folder is missing, the backup reports it
			here = append(here, j)
		default:
			away = append(away, j)
		}
	}
	if len(here) > 0 {
		return here, nil
	}
	return away, nil
}

// busyDisk is how long Eject waits for a disk that is in use. The page may keep files on the disk open for some
// seconds.
const busyDisk = 15 * time.Second

// Eject unmounts the disk of a target, so that it can be unplugged.
func (d *Daemon) Eject(ctx context.Context, name string) error {
	t := find(d.now.Load().targets, func(t *target) bool { return t.c.Name == name && t.c.Disk != "" })
	if t == nil {
		return fmt.Errorf("%w: %q", ErrUnknown, name)
	}
	err := disk.Eject(ctx, t.c.Disk)
	for end := time.Now().Add(busyDisk); errors.Is(err, disk.ErrBusy) && time.Now().Before(end) && ctx.Err() == nil; {
		time.Sleep(500 * time.Millisecond)
		err = disk.Eject(ctx, t.c.Disk)
	}
	if err != nil {
		d.log.Warn("ejecting a disk failed", zap.String("target", name), zap.Error(err))
	}
	return err
}

// Configured is the result of reading the settings.
type Configured struct {
	Loaded  time.Time `json:"loaded,omitzero"`   // when the settings in force were read
	Error   string    `json:"error,omitempty"`   // mistake in the settings file; the earlier settings stay in force
	Restart []string  `json:"restart,omitempty"` // changed settings that need a restart
}

// ReloadSettings reads the settings again. If the file has a mistake, the earlier settings stay in force.
func (d *Daemon) ReloadSettings() Configured {
	d.reloading.Lock()
	defer d.reloading.Unlock()
	now := d.c.Reload()
	d.mu.Lock()
	if now.Error != "" {
		now.Loaded, now.Restart = d.configured.Loaded, d.configured.Restart
	}
	d.configured = now
	d.mu.Unlock()
	d.events.publish(Event{Kind: Reloaded, Error: now.Error})
	return now
}
