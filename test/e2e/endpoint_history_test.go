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

// objectModel specifies how one key behaves if its calls happen one after another.
var objectModel = porcupine.Model{
	Init: func() any { return "" },
	Step: func(state, input, output any) (possible bool, next any) {
		call, answer := input.(s3Call), output.(s3Answer)
		switch {
		case call.kind.isRead():
			return answer.state == state, state
		case call.kind == callSwap && call.expect != state:
			return answer.refused || answer.unknown, state
		}
		return !answer.refused, call.written()
	},
	DescribeOperation: func(input, output any) string {
		call := input.(s3Call)
		if call.kind.isRead() {
			return fmt.Sprintf("%s: %.6q", call.kind, output.(s3Answer).state)
		}
		return fmt.Sprintf("%s %.6q to %.6q: %+v", call.kind, call.expect, call.written(), output)
	},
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

		result, info := porcupine.CheckOperationsVerbose(objectModel, calls, 5*time.Minute)
		if result == porcupine.Ok {
			continue
		}
		page, err := os.CreateTemp("", "coffer-history-*.html")
		must(t, err)
		must(t, errors.Join(porcupine.Visualize(objectModel, info, page), page.Close()))
		t.Fatalf("the result for the %d calls of %s is %q; see %s", len(calls), key, result, page.Name())
	}
	t.Logf("%d calls of %d keys are linearizable, including %d writes with an unknown outcome", total, len(h.calls), unknown)
}
