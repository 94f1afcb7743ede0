//go:build linux

package story

// This file contains the verbs of the S3 gateway, and their oracle: each object is as the last answered write has
// left it, also on a new machine, and after a move.

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7/pkg/signer"

	"coffer/app/cli"
	"coffer/app/gateway"
	"coffer/internal/config"
)

const bucketName = "app"

// objectKeys are the keys that a program uses.
var objectKeys = []string{"a", "a/b", "c"}

// bucketModel is what the story knows about the bucket of a program.
type bucketModel struct {
	disk     *drive // has the objects; nil until the gateway was turned on
	servedBy *pc    // the last machine on which "s3 on" has succeeded
	created  bool   // the creation of the bucket was answered

	// contents has what each object may contain; "" means that it is absent. There are several possibilities after a
	// write that has failed.
	contents map[string][]string

	abandoned bool // an older copy has replaced the disk
}

// changeObject lets a program store an object, or with the digits 7 to 9, delete it.
func (w *world) changeObject(n int) {
	if !w.useEndpoint() {
		return
	}
	w.checkObjects()

	b := &w.bucket
	if !b.created {
		b.created = w.changeBucket(http.MethodPut, "", "")
	}
	if !b.created {
		return
	}

	w.sequence++
	key := pick(n, objectKeys...)
	method, content := http.MethodPut, fmt.Sprint("object ", w.sequence)
	if n >= 7 {
		method, content = http.MethodDelete, ""
	}
	if w.changeBucket(method, key, content) {
		b.contents[key] = nil
	}
	b.contents[key] = append(b.contents[key], content)
}

// moveObjects gives the objects the newest key. With an odd digit, it also moves them to the other disk.
func (w *world) moveObjects(n int) {
	b := &w.bucket
	if !b.created {
		w.changeObject(0)
	}
	if !b.created || !w.useEndpoint() {
		return
	}

	to := b.disk
	for _, d := range w.drives {
		if n%2 == 1 && d != b.disk && d.target {
			to = d
		}
	}
	r := w.coffer("s3", "move", to.name)
	w.requireCause(r, w.anyDrive((*drive).isFailing))

	// Otherwise, the service would continue the move at a time that the story does not know.
	if r.status != cli.ExitOK {
		w.coffer("s3", "move", "--cancel")
	}
	b.disk = w.drive(w.settings().S3.Target)
	if r.status == cli.ExitOK && b.disk != to {
		w.failf("s3 move succeeds, but the objects stay", "%s", r)
	}
	w.checkObjects()
}

// checkKeyReplacement requires a cause if "key replace" has failed, which includes its move of the objects.
func (w *world) checkKeyReplacement(r commandResult) {
	moves := w.serviceRuns && w.settings().S3.Listen != ""
	w.requireCause(r, w.anyDrive((*drive).isFailing) || (moves && w.explainsEndpointFailure()))

	// See moveObjects.
	if moves && r.status != cli.ExitOK {
		w.coffer("s3", "move", "--cancel")
	}
}

// useEndpoint starts the service, and turns the gateway on, unless this machine has done so. It reports whether
// programs can expect their objects.
func (w *world) useEndpoint() bool {
	b := &w.bucket
	if b.abandoned || w.pc.hasOldKey || (b.disk != nil && !b.disk.target) {
		return false
	}
	if b.servedBy == w.pc {
		w.startService()
		return true
	}

	// The sockets of the simulation have no IP addresses. A new machine may have settings from before the gateway came
	// to its disk, so the user names it.
	w.must(config.Edit(w.pc.settingsFile(), func(u *config.Settings) {
		u.S3.AllowPlain = true
		u.SetBucketBackup(bucketName, false) // the oracles of backups know only folders
		for _, t := range u.Targets {
			if b.disk != nil && t.Disk == b.disk.name {
				u.S3.Target = t.Name
			}
		}
	}))
	w.startService()

	disk := w.drive(w.settings().S3.Target)
	r := w.coffer("s3", "on", "--yes")
	w.requireCause(r, !disk.plugged || disk.full)
	if r.status != cli.ExitOK {
		return false
	}

	if b.disk == nil {
		b.contents = make(map[string][]string)
		for _, key := range objectKeys {
			b.contents[key] = []string{""}
		}
	}
	b.disk = disk
	b.servedBy = w.pc
	return true
}

// requestEndpoint sends a request for an object, or with an empty key, for the bucket.
func (w *world) requestEndpoint(method, key, content string) (status int, body string) {
	var access gateway.EndpointAccess
	w.decode(w.mustRun("s3", "env", "--json"), &access)

	url := strings.TrimSuffix(access.Endpoint+"/"+bucketName+"/"+key, "/")
	request, err := http.NewRequest(method, url, strings.NewReader(content))
	w.must(err)
	request.Header.Set("X-Amz-Content-Sha256", "UNSIGNED-PAYLOAD")
	request = signer.SignV4(*request, access.AccessKey, access.SecretKey, "", access.Region)

	client := http.Client{Transport: &http.Transport{
		DialContext:       func(ctx context.Context, _, address string) (net.Conn, error) { return w.sim.Dial(ctx, address) },
		DisableKeepAlives: true,
	}}
	response, err := client.Do(request)
	w.must(err)
	defer response.Body.Close()

	text, err := io.ReadAll(response.Body)
	w.must(err)
	fmt.Fprintf(w.transcript, "$ %s %s %s\n%s\n[%s]\n", method, url, content, text, response.Status)
	w.sleep(0)
	return response.StatusCode, string(text)
}

// changeBucket sends a request that changes the bucket, and reports whether it has succeeded. A failure needs a cause.
func (w *world) changeBucket(method, key, content string) bool {
	status, body := w.requestEndpoint(method, key, content)
	succeeded := status < http.StatusMultipleChoices
	if !succeeded && w.bucket.disk.plugged && !w.bucket.disk.full {
		w.failf("a write to the gateway fails without a cause", "%s %s: %d %s", method, key, status, body)
	}
	return succeeded
}

// checkObjects requires that each object is as the last acknowledged write has left it. If the disk is offline, the
// gateway may refuse to answer.
func (w *world) checkObjects() {
	b := &w.bucket
	if !b.created {
		return
	}

	for _, key := range slices.Sorted(maps.Keys(b.contents)) {
		status, got := w.requestEndpoint(http.MethodGet, key, "")
		switch {
		case status == http.StatusServiceUnavailable && (!b.disk.plugged || b.disk.full):
			continue
		case status == http.StatusNotFound && strings.Contains(got, "NoSuchKey"):
			got = ""
		case status != http.StatusOK:
			w.failf(fmt.Sprintf("reading an object fails with %d", status), "%s: %s", key, got)
		}
		if !slices.Contains(b.contents[key], got) {
			w.failf("an object is not as its last write has left it", "%s is %q, want one of %q", key, got, b.contents[key])
		}
	}
}

// loseEndpoint loses the machine, if a program has stored objects. A new machine must have all of them.
func (w *world) loseEndpoint() {
	if w.bucket.created && !w.bucket.abandoned && w.replaceMachine() && w.useEndpoint() {
		w.checkObjects()
	}
}

// holdsObjects reports whether a disk has the objects, or the settings say so. The user cannot remove such a target.
func (w *world) holdsObjects(d *drive) bool {
	g := w.settings().S3
	return d == w.bucket.disk || (g.Listen != "" && d == w.drive(g.Target))
}

// explainsEndpointFailure reports whether the story keeps the gateway of this machine from working.
func (w *world) explainsEndpointFailure() bool {
	g := w.settings().S3
	if g.Listen == "" {
		return false
	}
	disk := w.drive(g.Target)
	return !w.serviceRuns || w.bucket.abandoned || w.bucket.servedBy != w.pc || !disk.plugged || disk.full
}
