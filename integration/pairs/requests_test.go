package pairs

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/cmd/ganglion/clitest"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// via is the interface through which a user asks for an operation.
type via string

const (
	viaClient  via = "client"
	viaCommand via = "command"
	viaHTTP    via = "http"
)

var vias = []via{viaClient, viaCommand, viaHTTP}

const (
	exitUsage   = 2
	exitUnknown = 3
)

// manner is how the user of a step asks.
type manner struct {
	via     via
	waits   bool     // also for the operations that otherwise return at their commit
	advised []string // the words of an advised command, which replace those of the next request

	declines  bool // to accept the risks that a refusal names
	keepsData bool // of a deleted app that is applied again
}

// request is one operation, in the form of each interface.
type request struct {
	line      string   // the command, without ganglion
	file      string   // the path that follows line
	input     string   // of the command
	noCommand bool     // line is only for the story
	send      sendFunc // calls the Go client
	route     string   // as in "POST /v1/thaw"; empty if it takes a client to prepare the request
	body      any
	// poll reports whether the work that an answer over HTTP has begun is done. Nil: nobody waits for it.
	poll func(answer []byte, call httpFunc) (done bool, err error)
	// shortfall returns the parts of the request that an answer over HTTP names as not begun. It may be nil.
	shortfall func(answer []byte) error

	risks        []api.RiskKind       // the only ones that may refuse it
	accept       func([]api.RiskKind) // changes send and body
	takeKeptData func()               // changes the send of an apply

	by      user          // default: root on the host
	host    string        // default: one that reaches a leader
	timeout time.Duration // after which the user interrupts; default: a minute
	ending  ending
	// isSo looks at processes and files after a success that was waited for.
	isSo func(success)
}

// ending says when a request returns.
type ending int

const (
	whenDone   ending = iota
	atCommit          // unless the user waits
	alwaysSoon        // its command has --detach, and nobody waits
)

type (
	sendFunc func(context.Context, *client.Client) (waitFunc, error)
	waitFunc func(context.Context, time.Duration) (client.Result, error)
	httpFunc func(route string, body, into any) error
)

// waitOf returns the results of a sendFunc for a change.
func waitOf[R any](change *client.Change[R], err error) (waitFunc, error) {
	if err != nil {
		return nil, err
	}
	return change.Wait, nil
}

// done returns the results of a sendFunc for a call that leaves nothing to wait for.
func done[T any](_ T, err error) (waitFunc, error) { return nil, err }

func (r request) has(v via) bool {
	return v == viaClient || v == viaCommand && !r.noCommand || v == viaHTTP && r.route != ""
}

// outcome is the end of a request.
type outcome struct {
	via    via
	err    error
	answer []byte // the leader's last answer to a write that it has accepted
	waited bool

	accepted []api.RiskKind
}

// do runs a request in the manner of the step. It repeats a refused one through the other interfaces, and then with the
// risks accepted that the refusal names.
func (h *history) do(r request) outcome {
	m, begun := h.manner, time.Now()
	if m.advised != nil {
		m.via, h.manner.advised = viaCommand, nil
	} else if !r.has(m.via) {
		m.via = viaClient
	}
	if r.host == "" {
		r.host = h.entry()
	}

	calm := h.isCalm()
	o := h.ask(r, m)
	if refused(o.err) && h.world.agent(r.host) != nil {
		if o = h.askAgain(r, o, calm); refused(o.err) { // an accepted repetition outdates the advice of the refusal
			h.refusal = o.err
			o = h.acceptRisks(r, m, o)
		}
	}
	if !refused(o.err) {
		h.changes = append(h.changes, begun)
	}
	if o.err == nil && o.waited && r.isSo != nil {
		r.isSo(success{line: r.line, begun: begun, at: time.Now(), answer: o.answer})
	}
	return o
}

// askAgain expects the same refusal through each interface. The mesh may have changed in between, so it returns the outcome
// of a request that is not refused.
func (h *history) askAgain(r request, first outcome, calm bool) outcome {
	for _, v := range vias {
		if v == first.via || !r.has(v) {
			continue
		}
		next := h.ask(r, manner{via: v})
		if sameRefusal(first.err, next.err) {
			continue
		}

		differs := calm && (next.err == nil || next.answer != nil)
		if refused(next.err) {
			again := h.ask(r, manner{via: first.via})
			if !refused(again.err) {
				return again
			}
			differs = !sameRefusal(again.err, next.err) && sameRefusal(again.err, first.err)
		}
		if differs {
			h.t.Errorf("%s has two outcomes. By %s: %v. By %s: %v", r.line, first.via, first.err, next.via, next.err)
		}
		if !refused(next.err) {
			return next
		}
	}
	return first
}

var ages = regexp.MustCompile(`\b(\d+(\.\d+)? ?(ms|s|m|h))+\b`)

// sameRefusal reports whether two errors have one code and one message. An interface may add to the message.
func sameRefusal(a, b error) bool {
	if a == nil || b == nil || api.CodeOf(a) != api.CodeOf(b) {
		return false
	}
	x, y := ages.ReplaceAllString(a.Error(), ""), ages.ReplaceAllString(b.Error(), "")
	return strings.Contains(x, y) || strings.Contains(y, x)
}

// ask sends a request through one interface, and adds its outcome to the story.
func (h *history) ask(r request, m manner) outcome {
	o, waits := outcome{via: m.via, err: errNoAgent}, r.ending == whenDone || r.ending == atCommit && m.waits
	h.say("%s@%s$ %s (by %s, waits: %t)", cmp.Or(r.by, administrator), r.host, r.line, m.via, waits)
	if h.world.agent(r.host) == nil {
		return o
	}

	ctx, cancel := context.WithTimeout(h.t.Context(), cmp.Or(r.timeout, time.Minute))
	defer cancel()
	tap := h.tapFor(r.by, r.host)
	defer (&http.Client{Transport: tap.socket}).CloseIdleConnections()
	switch m.via {
	case viaCommand:
		o.err, o.waited = h.askByCommand(ctx, tap, r, m.advised, waits), waits
	case viaHTTP:
		o.err, o.waited = askByHTTP(ctx, tap, r), r.poll != nil
	case viaClient:
		o.err, o.waited = askByClient(ctx, tap, r, waits), waits
	}

	if o.answer = tap.answer; o.answer != nil && refused(o.err) { // a later read has failed
		o.err = errors.New(o.err.Error())
	}
	if o.err != nil {
		h.say("    %.600v", o.err)
	}
	return o
}

func askByClient(ctx context.Context, tap *tap, r request, waits bool) error {
	wait, err := r.send(ctx, client.New(hidden.With(client.Config{}, tap.agent())))
	if err != nil || wait == nil || !waits {
		return err
	}
	return errOf(wait(ctx, 0))
}

// askByCommand returns the output of a failed command as an error, with the code that its exit code stands for.
func (h *history) askByCommand(ctx context.Context, tap *tap, r request, advised []string, waits bool) error {
	args := strings.Fields(r.line)
	if advised != nil {
		args = slices.Clone(advised)
		if strings.Contains(r.line, " --yes") { // the answer to its question
			args = append(args, "--yes")
		}
	}
	if r.file != "" {
		args = append(args, r.file)
	}
	if !waits {
		args = append(args, "--detach")
	}

	exit, output := clitest.RunWithInput(ctx, tap.agent(), r.input, args...)
	output = strings.TrimSpace(output)
	switch {
	case exit == 0:
		return nil
	case exit == exitUnknown:
		return api.Errorf(api.CodeUnknown, "%s", output)
	case ctx.Err() != nil || tap.answer != nil || tap.unanswered:
		return errors.New(output)
	case exit == exitUsage:
		return api.Errorf(api.CodeInvalid, "%s", output)
	case tap.failure == "" && strings.Contains(output, "there is no project"): // the command has read a list, so no request has failed
		return api.Errorf(api.CodeNotFound, "%s", output)
	case tap.failure == api.CodeInvalid || tap.failure == api.CodeUnknown:
		h.t.Errorf("%s has exited with %d after an error with the code %s: %s", r.line, exit, tap.failure, output)
	}
	return api.Errorf(cmp.Or(tap.failure, api.CodeRejected), "%s", output)
}

// askByHTTP uses only package http, and what docs/api.md says.
func askByHTTP(ctx context.Context, tap *tap, r request) error {
	call := func(route string, body, into any) error {
		var content []byte
		if body != nil {
			content, _ = json.Marshal(body)
		}
		method, path, _ := strings.Cut(route, " ")
		req, err := http.NewRequestWithContext(ctx, method, tap.base+path, bytes.NewReader(content))
		if err != nil {
			return err
		}

		resp, err := tap.RoundTrip(req)
		if err != nil {
			return api.Errorf(api.CodeUnknown, "%s: %v", route, err)
		}
		defer resp.Body.Close()
		if resp.StatusCode >= http.StatusMultipleChoices {
			failure := &api.Error{Code: api.CodeUnknown}
			json.NewDecoder(resp.Body).Decode(failure)
			return failure
		}
		if into == nil {
			return nil
		}
		return json.NewDecoder(resp.Body).Decode(into)
	}

	if err := call(r.route, r.body, nil); err != nil {
		return err
	}
	if r.shortfall != nil {
		return r.shortfall(tap.answer)
	}
	for r.poll != nil {
		if done, err := r.poll(tap.answer, call); done || err != nil {
			return err
		}
		if !sleep.For(ctx, 500*time.Millisecond) {
			return fmt.Errorf("%s: %w", r.route, ctx.Err())
		}
	}
	return nil
}

// tap is the transport of one request. It notes the agent's answers, since exit 1 does not say whether anything has changed.
type tap struct {
	base   string
	socket http.RoundTripper

	mu         sync.Mutex
	answer     []byte   // to the last write that was accepted
	failure    api.Code // of the last answer that was an error
	unanswered bool
}

func (t *tap) agent() *wire.Client { return wire.New(t.base, t, "of the history") }

// These match the requests that are no GET, and change nothing that runs.
var (
	preparations = regexp.MustCompile(`^/v1/(plan|artifacts|images)`)
	dryRuns      = regexp.MustCompile(`"(dry_run|check|plan)":true`)
)

func (t *tap) RoundTrip(req *http.Request) (*http.Response, error) {
	writes := req.Method != http.MethodGet && !preparations.MatchString(req.URL.Path)
	if writes && req.GetBody != nil {
		body, _ := req.GetBody()
		content, _ := io.ReadAll(body)
		writes = !dryRuns.Match(content)
	}

	resp, err := t.socket.RoundTrip(req)
	content := []byte{}
	if err == nil && strings.HasPrefix(resp.Header.Get("Content-Type"), "application/json") {
		content, err = io.ReadAll(resp.Body)
		resp.Body.Close()
		resp.Body = io.NopCloser(bytes.NewReader(content))
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	if err != nil {
		t.unanswered = true
		return nil, err
	}
	if failure, ok := wire.ParseError(content); ok && resp.StatusCode >= http.StatusMultipleChoices {
		t.failure = failure.Code
	} else if writes {
		t.answer = content
	}
	return resp, nil
}

// decoded returns an answer as a T, or the zero value.
func decoded[T any](answer []byte) (v T) {
	json.Unmarshal(answer, &v)
	return v
}

// isCalm reports whether no fault and no command can be changing the mesh.
func (h *history) isCalm() bool {
	now := time.Now()
	return !slices.ContainsFunc(hosts, func(host string) bool { return h.troubled(host, now, now) }) &&
		!slices.ContainsFunc(h.changes, func(at time.Time) bool { return now.Sub(at) < 5*time.Second })
}
