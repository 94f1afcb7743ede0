package web

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"coffer/app/gateway"
	"coffer/app/op"
	"coffer/daemon"
	"coffer/internal/action"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/machine"
	"coffer/machine/catalog"
)

// gatewayView is the data of the Buckets page, and of the gateway's entry on the overview.
type gatewayView struct {
	*daemon.EndpointHealth // nil: the gateway is off

	Address  string
	Settings *config.Settings
	Problems problem.List // those of the gateway, the worst first
	Buckets  []bucketView
	Missing  []bucketView // have a backup or an access key, but do not exist
	Traffic  trafficView

	Place      targetView // where the objects are stored
	PlaceFails bool
}

func (w *Web) gateway(st daemon.Status) gatewayView {
	v := gatewayView{EndpointHealth: st.EndpointHealth, Address: st.Endpoint, Settings: w.config.Machine().Settings}
	if v.EndpointHealth == nil {
		return v
	}

	v.Traffic = trafficView{w.config.Traffic()}
	for _, b := range st.EndpointHealth.Buckets {
		v.Buckets = append(v.Buckets, newBucketView(b, v.Settings, st))
	}
	for _, p := range st.Problems {
		isOwn := slices.Contains([]problem.Kind{problem.Endpoint, problem.Certificate, problem.Objects}, p.Kind)
		if isOwn || (p.Kind == problem.Listen && v.State == daemon.EndpointFailing) {
			v.Problems = append(v.Problems, p)
		}
	}

	v.Place = targetView{Icon: "cloud"}
	if i := slices.IndexFunc(st.Targets, func(t daemon.TargetStatus) bool { return t.Name == v.Target }); i >= 0 {
		v.Place = newTargetView(st.Targets[i])
		v.PlaceFails = !v.Place.Online
	}
	return v
}

// gatewayWithMissing is like [Web.gateway], but also finds the buckets that have backups or access keys and do not exist,
// usually because a client has deleted them. Since that ends their backups, only the cached snapshots know of them.
func (w *Web) gatewayWithMissing(ctx context.Context, st daemon.Status) gatewayView {
	v := w.gateway(st)
	if v.EndpointHealth == nil || v.State != daemon.EndpointWorking || !v.Counted {
		return v
	}

	add := func(b bucketView) {
		same := func(other bucketView) bool { return other.Name == b.Name }
		if machine.CheckBucketName(b.Name) == nil && !slices.ContainsFunc(v.Buckets, same) && !slices.ContainsFunc(v.Missing, same) {
			b.Missing = true
			v.Missing = append(v.Missing, b)
		}
	}
	for _, s := range catalog.CachedSnapshots(ctx, w.config.Machine(), catalog.Query{}) {
		// A bucket is emptied before it is deleted, so its last backups may have nothing to restore.
		if name, ok := strings.CutPrefix(s.Source, config.BucketsDir+"/"); ok && s.Stats.Files > 0 && catalog.InBucket(s.Source) {
			add(bucketView{Name: name, Backup: daemon.FolderStatus{Name: s.Source, Saved: s.Time}, Snapshot: s.ID})
		}
	}
	for _, k := range v.Settings.S3.Keys {
		for _, name := range k.Buckets {
			add(bucketView{Name: name})
		}
	}
	return v
}

// buckets shows the state of the S3 gateway, its buckets and its traffic.
func (w *Web) buckets(r *http.Request) (page, error) {
	return page{Name: "buckets", Title: "Buckets", Live: true, Body: w.gatewayWithMissing(r.Context(), w.config.Status())}, nil
}

// verdict is the headline of the Buckets or the Password page.
type verdict struct {
	State string // "ok", "waiting", "empty", "warning" or "problem"
	Text  string
}

// Tone returns the CSS class for an icon beside the verdict.
func (v verdict) Tone() string {
	return map[string]string{"ok": "ok", "warning": "warn", "problem": "bad"}[v.State]
}

// Verdict returns the headline, which is "ok" only if clients can read and write, and nothing needs attention.
func (v gatewayView) Verdict() verdict {
	switch {
	case v.EndpointHealth == nil:
		return verdict{"empty", "The S3 gateway is off"}
	case v.State == daemon.EndpointStandby:
		return verdict{"problem", "The S3 gateway is on standby"}
	case v.CertificateExpired():
		return verdict{"problem", "Apps cannot connect to the S3 gateway"}
	case v.State == daemon.EndpointFailing, v.PlaceFails:
		return verdict{"problem", "The S3 gateway is not working"}
	case len(v.Problems) > 0 && v.Problems[0].Severity == problem.Error:
		return verdict{"problem", "The S3 gateway needs you"}
	case v.State == daemon.EndpointRebuilding:
		return verdict{"waiting", "The S3 gateway is rebuilding its index"}
	case v.State != daemon.EndpointWorking:
		return verdict{"waiting", "The S3 gateway is starting"}
	case v.ReadOnly:
		return verdict{"waiting", "Apps can only read for now"}
	case len(v.Problems) > 0:
		return verdict{"warning", "The S3 gateway needs attention"}
	}
	return verdict{"ok", "The S3 gateway is working"}
}

// Reason says in a sentence why the verdict is "problem".
func (v gatewayView) Reason() string {
	switch {
	case v.Error != "" && v.Target != "":
		return human.Sentence(v.Error)
	case len(v.Problems) > 0 && !v.PlaceFails:
		return v.Problems[0].Text
	}
	return fmt.Sprintf("It stores its objects on %q, which is not connected.", v.Target)
}

// CertificateExpired reports whether clients reject the gateway's certificate because of its age.
func (v gatewayView) CertificateExpired() bool {
	return v.EndpointHealth != nil && v.Certificate != nil && time.Now().After(v.Certificate.Expires)
}

// OtherThan returns the problems that are not of the given kind.
func (v gatewayView) OtherThan(kind problem.Kind) problem.List {
	return slices.DeleteFunc(slices.Clone(v.Problems), func(p problem.Problem) bool { return p.Kind == kind })
}

// Serves reports whether the gateway answers its clients.
func (v gatewayView) Serves() bool {
	return v.EndpointHealth != nil && v.State == daemon.EndpointWorking && !v.PlaceFails
}

// Audience says who can connect to a gateway without a certificate.
func (v gatewayView) Audience() string {
	switch s3 := &v.Settings.S3; {
	case s3.AllowPlain && !s3.OnLoopback():
		return "Your network, without TLS"
	case s3.OnAllInterfaces():
		return "This computer and its containers"
	}
	return "Only this computer"
}

// Newest returns the time of the last write to any bucket, or the zero time.
func (v gatewayView) Newest() time.Time {
	newest := v.LastWrite
	for _, b := range v.Buckets {
		if b.LastWrite.After(newest) {
			newest = b.LastWrite
		}
	}
	return newest
}

// WithoutBackup returns the number of buckets that are not backed up.
func (v gatewayView) WithoutBackup() (n int) {
	for _, b := range v.Buckets {
		if !b.BackedUp {
			n++
		}
	}
	return n
}

// BackupBytes returns about how much the backups of all buckets take at one target.
func (v gatewayView) BackupBytes() (sum int64) {
	for _, b := range v.Buckets {
		sum += b.Backup.Bytes
	}
	return sum
}

// bucketView is a bucket and its backup.
type bucketView struct {
	daemon.BucketStatus
	Backup      daemon.FolderStatus // zero unless BackedUp or Snapshot is set
	BackupFails bool
	Missing     bool   // see [gatewayView]
	Snapshot    string // if Missing: the ID of its newest backup with objects, or ""
}

func newBucketView(b daemon.BucketStatus, settings *config.Settings, st daemon.Status) bucketView {
	v := bucketView{BucketStatus: b}
	i := slices.IndexFunc(settings.Folders, func(f config.Folder) bool { return f.Bucket == b.Name })
	if i < 0 {
		return v
	}

	source := settings.Folders[i].Name
	v.Backup = folderNamed(st, source)
	v.BackupFails = slices.ContainsFunc(st.Problems, func(p problem.Problem) bool { return p.Folder == source && p.Severity == problem.Error })
	for _, t := range st.Targets {
		fails := slices.ContainsFunc(t.Backups, func(b daemon.BackupStatus) bool { return b.Folder == source && b.Failures > 0 })
		v.BackupFails = v.BackupFails || fails
	}
	return v
}

// RestoreLink returns the URL that previews putting back the objects of the newest backup.
func (v bucketView) RestoreLink() string { return previewLink(v.Backup.Name, v.Snapshot, modeMissing) }

// bucketPage is the data of the page about one bucket.
type bucketPage struct {
	bucketView
	Gateway gatewayView
	Keys    []keyView // those that may use it
	Key     keyView   // the one whose connection settings are shown
	Refused int64     // requests since the gateway has started
	Client  string    // whose settings are shown: "aws", "rclone", or "" for any app
	Places  []string  // the quoted names of all targets
	Root    bool      // the service runs as root
}

// keyView is an access key without its secret.
type keyView struct {
	config.S3Key
	LastUsed time.Time // zero if no client has used it since the gateway has started
}

// Shared reports whether the key may also use other buckets than the given one.
func (k keyView) Shared(bucket string) bool { return !slices.Equal(k.Buckets, []string{bucket}) }

// bucket shows how to connect to a bucket, its access keys and its backup.
func (w *Web) bucket(r *http.Request) (page, error) {
	st := w.config.Status()
	g := w.gatewayWithMissing(r.Context(), st)
	all := slices.Concat(g.Buckets, g.Missing)
	i := slices.IndexFunc(all, func(b bucketView) bool { return b.Name == r.FormValue("name") })
	if i < 0 {
		// The gateway lists no buckets while its index is closed, and their page says why.
		return w.buckets(r)
	}

	v := bucketPage{bucketView: all[i], Gateway: g, Client: r.FormValue("client"), Root: w.config.User == 0}
	for _, t := range st.Targets {
		v.Places = append(v.Places, strconv.Quote(t.Name))
	}
	for _, k := range gateway.KeysOf(&g.Settings.S3, v.Name) {
		v.Keys = append(v.Keys, keyView{k, g.Traffic.LastUsed[k.AccessKey]})
	}
	if len(v.Keys) > 0 { // the first one is the best for an app
		v.Key = v.Keys[max(0, slices.IndexFunc(v.Keys, func(k keyView) bool { return k.AccessKey == r.FormValue("key") }))]
	}
	v.Refused = g.Traffic.Refused[v.Name]
	return page{Name: "bucket", Title: v.Name, Live: true, Body: v}, nil
}

// EnvCommand returns the command that prints the chosen access key as shell variables.
func (v bucketPage) EnvCommand() string {
	show := action.ShowAccessKey.For(v.Key.AccessKey)
	if v.Root {
		show = show.AsRoot()
	}
	return show.String()
}

// RevokeCommand returns what the user of root's service has to type in place of pressing "Revoke".
func (bucketPage) RevokeCommand(id string) string {
	return action.RemoveAccessKey.For(id).AsRoot().String()
}

// BackupCommand is like [bucketPage.RevokeCommand], for the switch of the backup.
func (v bucketPage) BackupCommand() string {
	return backupAction(v.Name, !v.BackedUp).AsRoot().String()
}

func backupAction(bucket string, on bool) action.Action {
	if on {
		return action.BackUpBucket.For(bucket)
	}
	return action.SkipBucketBackup.For(bucket)
}

// switchBackup turns the backup of a bucket on or off.
func (w *Web) switchBackup(rw http.ResponseWriter, r *http.Request) error {
	name, on := r.FormValue("name"), r.FormValue("backup") == "yes"
	if err := w.checkOwner(backupAction(name, on)); err != nil {
		return err
	}
	if machine.CheckBucketName(name) != nil {
		return errNoPage
	}

	set := func(r *http.Request, s *op.Session, m *machine.Machine) error {
		return gateway.SetBackup(r.Context(), s, m, name, on)
	}
	return w.operate(set, "Saved", link("/buckets/bucket", "name", name, "client", r.FormValue("client")))(rw, r)
}

// revokeKey removes the access key in the form field "key", and returns to the bucket in the field "name".
func (w *Web) revokeKey(rw http.ResponseWriter, r *http.Request) error {
	id := r.FormValue("key")
	if err := w.checkOwner(action.RemoveAccessKey.For(id)); errors.Is(err, errStaleSession) {
		return &pageError{http.StatusForbidden, "The access key was not revoked, and still works.", signInAgainHint}
	} else if err != nil {
		return err
	}

	remove := func(r *http.Request, s *op.Session, m *machine.Machine) error {
		return gateway.RemoveAccessKey(r.Context(), s, m, id)
	}
	next := link("/buckets/bucket", "name", r.FormValue("name"), "done", "revoked")
	return w.operate(remove, "The access key no longer works", next)(rw, r)
}
