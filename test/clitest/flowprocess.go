package clitest

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"strings"
	"sync"
	"syscall"

	"coffer/app"
	"coffer/app/cli"
	"coffer/app/install"
	"coffer/app/op"
	"coffer/app/targets"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
)

// flowVariable makes the test binary run its arguments as a flow.
const flowVariable = "COFFER_TEST_FLOW"

// flowEvent is a message from the process of a flow.
type flowEvent struct {
	Screen   *Screen
	End      *flowEnd
	Progress string
	Message  string
}

// flowEnd is the result of a flow.
type flowEnd struct {
	Error string
	Hint  advice.Hint
	Code  int // the exit status
}

// mainOrFlow is the main function of the test binary when it plays coffer.
func mainOrFlow() {
	if os.Getenv(flowVariable) == "" {
		cli.Main()
		return
	}

	// Programs that the flow starts must not inherit the variable or the pipes.
	os.Unsetenv(flowVariable)
	syscall.CloseOnExec(3)
	syscall.CloseOnExec(4)

	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	frontend := &scriptedFrontend{
		in:     json.NewDecoder(os.NewFile(3, "reactions")),
		out:    json.NewEncoder(os.NewFile(4, "events")),
		cancel: cancel,
	}

	var end flowEnd
	if err := flowNamed(os.Args[1:])(ctx, frontend); err != nil {
		end.Error = err.Error()
		end.Code, end.Hint = cli.Explain(err)
		if errors.Is(err, ask.ErrIncomplete) {
			end.Code = cli.ExitIncomplete
		}
	}
	frontend.send(flowEvent{End: &end})
}

// webFlows are the flows that start differently in the web UI than on the command line.
var webFlows = map[string]func(context.Context, *op.Session) error{
	"setup": func(ctx context.Context, s *op.Session) error {
		_, err := install.Setup(ctx, s, install.SetupOptions{})
		return err
	},
	"page first": func(ctx context.Context, s *op.Session) error {
		return install.Welcome(ctx, s, targets.Login{}, install.EndReadOnly)
	},
	"page look": readOnlyFlow,
}

// flowNamed returns the flow of a command line. After the word "page", it returns the flow that the service offers.
func flowNamed(args []string) ask.Flow {
	for _, offer := range app.Offers(config.SettingsFile()) {
		if strings.Join(args, " ") == "page "+offer.Name() {
			return offer.Flow
		}
	}
	if do := webFlows[strings.Join(args, " ")]; do != nil {
		return op.Flow(config.SettingsFile(), do)
	}
	return op.Flow(config.SettingsFile(), func(ctx context.Context, s *op.Session) error {
		return cli.Dispatch(ctx, s, args, frontendWriter{s.Frontend})
	})
}

// frontendWriter passes on what a command prints by itself.
type frontendWriter struct{ frontend ask.Frontend }

func (w frontendWriter) Write(p []byte) (int, error) {
	w.frontend.Tell(ask.Message{Text: strings.TrimSuffix(string(p), "\n")})
	return len(p), nil
}

// scriptedFrontend is the [ask.Frontend] that the test controls.
type scriptedFrontend struct {
	in     *json.Decoder
	cancel func()

	mu  sync.Mutex
	out *json.Encoder
}

func (f *scriptedFrontend) send(e flowEvent) {
	f.mu.Lock()
	defer f.mu.Unlock()

	if err := f.out.Encode(e); err != nil {
		panic(err)
	}
}

func (f *scriptedFrontend) Tell(m ask.Message) { f.send(flowEvent{Message: m.String()}) }

func (f *scriptedFrontend) Progress(w ask.Work) { f.send(flowEvent{Progress: w.What}) }

func (f *scriptedFrontend) Ask(ctx context.Context, s ask.Screen) (ask.Answer, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}

	out := ScreenOf(s)
	f.send(flowEvent{Screen: &out})

	var r Response
	if err := f.in.Decode(&r); err != nil {
		return nil, err
	}
	switch {
	case r.ThenCancel:
		f.cancel()
	case r.Cancel:
		f.cancel()
		return nil, context.Canceled
	case r.Back:
		return nil, ask.ErrBack
	}
	return r.Answer, nil
}

// readOnlyFlow is "Only look at my backups" without its page.
func readOnlyFlow(ctx context.Context, s *op.Session) error {
	m, err := install.BrowseReadOnly(ctx, s)
	if err != nil {
		return err
	}
	return install.EndReadOnly(m)
}
