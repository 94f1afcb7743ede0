package e2e

import (
	"context"
	"crypto/md5"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/minio/minio-go/v7"
)

// historyBucket is the bucket of all calls in a [history].
const historyBucket = "history"

type callKind string

const (
	callGet    callKind = "get"
	callHead   callKind = "head"
	callList   callKind = "list"
	callPut    callKind = "put"
	callSwap   callKind = "swap" // a put with If-Match, or with If-None-Match if it expects no object
	callDelete callKind = "delete"
)

func (k callKind) isRead() bool { return k == callGet || k == callHead || k == callList }

// s3Call is a request for one key. The state of a key is the ETag of its object, or "" if there is none.
type s3Call struct {
	kind   callKind
	key    string
	body   string
	expect string // the state on which a swap depends
}

// s3Answer is what the client has learned from a call.
type s3Answer struct {
	state   string // after a read
	lost    bool   // a GET has found that the target lacks the object
	refused bool   // the condition of a swap was not met
	unknown bool   // a write has failed, and may take effect at any later time or never
}

func etagOf(body string) string { return fmt.Sprintf("%x", md5.Sum([]byte(body))) }

// written returns the state that a write leaves.
func (c s3Call) written() string {
	if c.kind == callDelete {
		return ""
	}
	return etagOf(c.body)
}

// send makes the call. An error means that the gateway has given no definite answer.
func (c s3Call) send(ctx context.Context, client minio.Core) (a s3Answer, err error) {
	switch c.kind {
	case callGet:
		a.state, err = c.download(ctx, client)
		if minio.ToErrorResponse(err).Code == "ObjectCorrupt" {
			return s3Answer{lost: true}, nil
		}
	case callHead:
		var info minio.ObjectInfo
		info, err = client.StatObject(ctx, historyBucket, c.key, minio.StatObjectOptions{})
		a.state = info.ETag
	case callList:
		for o := range client.ListObjectsIter(ctx, historyBucket, minio.ListObjectsOptions{Prefix: c.key}) {
			a.state, err = o.ETag, o.Err
		}
		err = errors.Join(err, ctx.Err()) // the iterator ends silently when it is cancelled
	case callDelete:
		err = client.RemoveObject(ctx, historyBucket, c.key, minio.RemoveObjectOptions{})
	default:
		var options minio.PutObjectOptions
		if c.kind == callSwap && c.expect == "" {
			options.SetMatchETagExcept("*")
		} else if c.kind == callSwap {
			options.SetMatchETag(c.expect)
		}
		_, err = client.PutObject(ctx, historyBucket, c.key, strings.NewReader(c.body), int64(len(c.body)), "", "", options)
	}

	if code := minio.ToErrorResponse(err).Code; code == "NoSuchKey" || code == "PreconditionFailed" {
		return s3Answer{refused: !c.kind.isRead()}, nil
	}
	return a, err
}

// download returns the ETag that the object's content should have.
func (c s3Call) download(ctx context.Context, client minio.Core) (string, error) {
	body, _, _, err := client.GetObject(ctx, historyBucket, c.key, minio.GetObjectOptions{})
	if err != nil {
		return "", err
	}
	defer body.Close()
	content, err := io.ReadAll(body)
	return etagOf(string(content)), err
}

// keyState is what the model knows about a key.
type keyState struct {
	etag string // "" if there is no object

	// interrupted means that the last change was a DELETE which has removed the file, but has not been confirmed. The replica may
	// then lack its tombstone, so a gateway that takes over may report an earlier object as lost; see "Limits" in proxy/DESIGN.md.
	interrupted bool
}

// objectModel specifies how one key behaves if the given calls happen one after another.
func objectModel(calls []porcupine.Operation) porcupine.Model {
	written := make(map[string]bool)
	for _, op := range calls {
		if call := op.Input.(s3Call); !call.kind.isRead() {
			written[call.written()] = true
		}
	}

	step := func(before keyState, call s3Call, answer s3Answer) (possible bool, after keyState) {
		// A lost object has metadata, but no content.
		mayShow := func(etag string) bool { return etag == before.etag || (before.interrupted && written[etag]) }
		switch {
		case answer.lost:
			return before.interrupted, before
		case call.kind == callGet:
			return answer.state == before.etag, before
		case call.kind.isRead():
			return mayShow(answer.state), before
		case answer.refused:
			return call.kind == callSwap && (call.expect != before.etag || before.interrupted), before
		case call.kind == callSwap && !mayShow(call.expect):
			return answer.unknown, before
		}
		interrupted := call.kind == callDelete && answer.unknown && before != keyState{}
		return true, keyState{etag: call.written(), interrupted: interrupted}
	}
	return porcupine.Model{
		Init: func() any { return keyState{} },
		Step: func(state, input, output any) (bool, any) {
			return step(state.(keyState), input.(s3Call), output.(s3Answer))
		},
		DescribeOperation: describeCall,
	}
}

func describeCall(input, output any) string {
	call, answer := input.(s3Call), output.(s3Answer)
	switch {
	case answer.lost:
		return "get: lost"
	case call.kind.isRead():
		return fmt.Sprintf("%s: %.6q", call.kind, answer.state)
	}
	return fmt.Sprintf("%s %.6q to %.6q: %+v", call.kind, call.expect, call.written(), answer)
}

// Only a DELETE with an unknown outcome excuses a loss, and only until the next confirmed change.
func TestObjectModel(t *testing.T) {
	op := func(kind callKind, body string, answer s3Answer) porcupine.Operation {
		return porcupine.Operation{Input: s3Call{kind: kind, body: body}, Output: answer}
	}
	read := func(kind callKind, body string) porcupine.Operation {
		return op(kind, "", s3Answer{state: etagOf(body)})
	}
	put, absent, lost := op(callPut, "a", s3Answer{}), op(callGet, "", s3Answer{}), op(callGet, "", s3Answer{lost: true})
	deleted, interrupted := op(callDelete, "", s3Answer{}), op(callDelete, "", s3Answer{unknown: true})
	refused := op(callSwap, "b", s3Answer{refused: true})

	type calls = []porcupine.Operation
	for name, tt := range map[string]struct {
		calls calls
		want  bool
	}{
		"lost after an interruption":       {calls{put, interrupted, absent, read(callHead, "a"), lost, refused, absent}, true},
		"lost without a deletion":          {calls{put, lost}, false},
		"lost after a failed write":        {calls{put, op(callPut, "b", s3Answer{unknown: true}), lost}, false},
		"lost after deleting nothing":      {calls{put, deleted, interrupted, lost}, false},
		"lost after a confirmed deletion":  {calls{put, deleted, lost}, false},
		"lost again after a write":         {calls{put, interrupted, absent, put, lost}, false},
		"lost again after a deletion":      {calls{put, interrupted, absent, deleted, lost}, false},
		"listed after a deletion":          {calls{put, deleted, read(callList, "a")}, false},
		"refused after a deletion":         {calls{put, deleted, refused}, false},
		"content after an interruption":    {calls{put, interrupted, absent, read(callGet, "a")}, false},
		"an object that was never written": {calls{put, interrupted, read(callHead, "b")}, false},
	} {
		for i := range tt.calls {
			op := &tt.calls[i]
			op.Call, op.Return = int64(2*i), int64(2*i+1)
			if op.Output.(s3Answer).unknown {
				op.Return = math.MaxInt64
			}
		}
		if got := porcupine.CheckOperations(objectModel(tt.calls), tt.calls); got != tt.want {
			t.Errorf("%s: linearizable is %t", name, got)
		}
	}
}

// history records the calls of concurrent clients. It is safe for concurrent use.
type history struct {
	start time.Time

	mu    sync.Mutex
	calls map[string][]porcupine.Operation // by key
}

func newHistory() *history {
	return &history{start: time.Now(), calls: make(map[string][]porcupine.Operation)}
}

// do sends a call and records it, unless it has failed and cannot have changed anything.
func (h *history) do(ctx context.Context, id int, client minio.Core, call s3Call) (s3Answer, error) {
	op := porcupine.Operation{ClientId: id, Input: call, Call: int64(time.Since(h.start))}
	answer, err := call.send(ctx, client)
	op.Output, op.Return = answer, int64(time.Since(h.start))

	if err != nil {
		network, isNetwork := errors.AsType[*net.OpError](err)
		if call.kind.isRead() || (isNetwork && network.Op == "dial") {
			return answer, err
		}
		op.Output, op.Return = s3Answer{unknown: true}, math.MaxInt64
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	h.calls[call.key] = append(h.calls[call.key], op)
	return answer, err
}

// callTimeout keeps the clients of a gateway that cannot reach its target from waiting out the whole fault.
const callTimeout = 2 * time.Second

// use makes random calls to g until ctx is done. An error that no fault explains fails the test.
func (h *history) use(ctx context.Context, t *testing.T, id int, g *rival, keys func() []string) {
	rng := rand.New(rand.NewPCG(*seed, uint64(id)))
	kinds := []callKind{callGet, callHead, callList, callPut, callSwap, callSwap, callDelete}
	seen := make(map[string]string) // the last state that this client has read, by key
	failing := false

	for n := 0; ctx.Err() == nil; n++ {
		current := keys()
		call := s3Call{kind: kinds[rng.IntN(len(kinds))], key: current[rng.IntN(len(current))], body: fmt.Sprint(id, " ", n)}

		// Each failed write multiplies the orders that the checker has to try, so only reads probe a failing gateway.
		if failing && !call.kind.isRead() {
			continue
		}
		if call.kind == callSwap {
			call.expect = seen[call.key]
		}

		limited, cancel := context.WithTimeout(ctx, callTimeout)
		answer, err := h.do(limited, id, g.client, call)
		cancel()
		g.tried.Add(1)
		if status := minio.ToErrorResponse(err).StatusCode; status != 0 && status != http.StatusServiceUnavailable {
			t.Errorf("%s %s: status %d: %v", call.kind, call.key, status, err)
		}
		if failing = err != nil; failing {
			time.Sleep(50 * time.Millisecond)
			continue
		}
		if call.kind.isRead() {
			seen[call.key] = answer.state
		}
		g.answered.Add(1)
	}
}

// check fails the test unless the history is linearizable. It must not run beside any call.
func (h *history) check(t *testing.T) {
	var total, unknown int
	for key, calls := range h.calls {
		total += len(calls)
		for _, op := range calls {
			if op.Output.(s3Answer).unknown {
				unknown++
			}
		}

		model := objectModel(calls)
		result, info := porcupine.CheckOperationsVerbose(model, calls, 5*time.Minute)
		if result == porcupine.Ok {
			continue
		}
		page, err := os.CreateTemp("", "coffer-history-*.html")
		must(t, err)
		must(t, errors.Join(porcupine.Visualize(model, info, page), page.Close()))
		t.Fatalf("the result for the %d calls of %s is %q; see %s", len(calls), key, result, page.Name())
	}
	t.Logf("%d calls of %d keys are linearizable, including %d writes with an unknown outcome", total, len(h.calls), unknown)
}
