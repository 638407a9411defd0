package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/control"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/data/volumes"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/ingress/proxy"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/output"
)

// outputAPI streams the output of copies, and of commands that users run beside them, and the files of copies and backups.
type outputAPI struct {
	control     *control.Control
	self        *mesh.Self
	pool        *gossip.Pool
	connections *mesh.HostConnections
	copies      Copies
	data        *volumes.Manager
	outputs     *output.Store
	redact      func(app, text string) string
	requests    func(ctx context.Context, app string) (proxy.Records, error)
	emit        func(eventlog.Draft)
	log         *slog.Logger
}

// logCursorFormat is the format of a position in the output of a copy: the offsets in stdout and stderr.
const logCursorFormat = "%d,%d"

// logQuery holds the parameters of a request for output.
type logQuery struct {
	output.ReadOptions
	grep     *regexp.Regexp // nil selects all lines
	filtered bool           // the value of api.LogChunk.Filtered
}

// logOptions parses the parameters of a request for output.
func logOptions(q url.Values) (opt logQuery, err error) {
	opt.Follow, opt.Version = q.Get("follow") == "true", q.Get("version")
	if t := q.Get("tail"); t != "" {
		if opt.Tail, err = strconv.Atoi(t); err != nil || opt.Tail < 0 {
			return opt, api.Errorf(api.CodeInvalid, "tail %q: want a number of lines", clip.Text(t))
		}
	}
	filter, err := parseLogFilter(q)
	if err != nil {
		return opt, err
	}
	opt.Since, opt.Before, opt.grep, opt.filtered = filter.since, filter.until, filter.grep, wantsFilteredChunks(q)
	if q.Get("after") != "" {
		opt.Tail, opt.Since = 0, time.Time{}
	}
	if q.Get("until") != "" {
		opt.Until = new(output.Cursor)
	}
	return opt, cmp.Or(parseLogCursor(q, "from", &opt.From), parseLogCursor(q, "after", &opt.From), parseLogCursor(q, "until", opt.Until))
}

// parseLogCursor parses the log position in the named query parameter into the given cursor. It does nothing if the
// parameter is absent.
func parseLogCursor(q url.Values, key string, cursor *output.Cursor) error {
	if at := q.Get(key); at != "" {
		if _, err := fmt.Sscanf(at, logCursorFormat, &cursor.Stdout, &cursor.Stderr); err != nil || cursor.Stdout < 0 || cursor.Stderr < 0 {
			return api.Errorf(api.CodeInvalid, "%s %q: want the next of a line, or the from or until of a run", key, clip.Text(at))
		}
	}
	return nil
}

// logQueryForCopy derives the query for one copy's log from a client's query for the whole app. A client that reconnects
// sends one "resume" parameter for each copy, with the position that it had reached. This copy's position becomes the
// parameter "after".
func logQueryForCopy(q url.Values, c topology.CopyStatus) url.Values {
	out := maps.Clone(q)
	out.Del("resume")
	for _, at := range q["resume"] {
		if next, ok := strings.CutPrefix(at, copyHostKey(c)+" "); ok {
			out.Set("after", next)
		}
	}
	return out
}

// getLocalLogs streams the output of one copy that is or was on this host.
func (a *outputAPI) getLocalLogs(w http.ResponseWriter, r *http.Request) {
	id, err := workload.ParseCopyID(r.PathValue("app") + "/" + r.PathValue("n"))
	if err != nil {
		wire.WriteError(w, api.Errorf(api.CodeInvalid, "%v", err))
		return
	}
	opt, err := logOptions(logQueryForCopy(r.URL.Query(), topology.CopyStatus{ID: id.String(), Host: a.self.Name}))
	if err != nil {
		wire.WriteError(w, err)
		return
	}
	out := newLineWriter(w)
	out.replay = !opt.Follow
	if err := a.readOutput(r.Context(), id, opt, func(c api.LogChunk) bool { return out.putJSON(c) }); err != nil {
		a.log.Debug("stream logs", "copy", id, "error", err)
	}
}

// readOutput passes the output of a local copy to yield, until that returns false.
func (a *outputAPI) readOutput(ctx context.Context, id workload.CopyID, opt logQuery, yield func(api.LogChunk) bool) error {
	if a.outputs == nil {
		return nil // this host's driver stores no output
	}
	var gaps output.LostOutputFilter
	masked := func(c output.Chunk) string { return a.redact(id.App, string(gaps.ReplaceNULsWithNotice(c))) }
	opt.HasSecret = func(line []byte) bool { return a.redact(id.App, string(line)) != string(line) }
	textOf := masked
	if opt.grep != nil {
		// The pattern sees only masked text. Otherwise a reader could guess a secret letter by letter.
		opt.Filter = func(c output.Chunk) []byte { return matchingLines(opt.grep, masked(c)) }
		textOf = func(c output.Chunk) string { return string(c.Data) }
	}

	err := a.outputs.Read(ctx, id, opt.ReadOptions, func(c output.Chunk) error {
		text := textOf(c)
		if text == "" {
			return nil
		}
		if !yield(api.LogChunk{
			Copy: id.String(), Host: a.self.Name, Stream: c.Stream, Data: text, Next: formatLogCursor(c.Next), Filtered: opt.filtered,
			Time: c.Time.UTC(), Start: c.Start, Version: c.Version, Began: c.Began.UTC(), Ended: c.Ended.UTC(), Exit: c.Exit,
		}) {
			return io.ErrClosedPipe
		}
		return nil
	})
	if errors.Is(err, output.ErrTailTooLarge) {
		yield(api.LogChunk{Copy: id.String(), Host: a.self.Name, Error: output.ErrTailTooLarge.Error()})
		return nil
	}
	if errors.Is(err, fs.ErrNotExist) || ctx.Err() != nil {
		return nil
	}
	return err
}

// locateEvery is the minimum time between two lookups of where an app's copies run, while a client follows their logs.
const locateEvery = time.Second

// getLogs streams the output of an app's copies, or with ?copy=N of one. Past output comes first, from all hosts that have
// some, merged by time. With ?follow=true the client then gets new output, also after a copy moves.
func (a *outputAPI) getLogs(w http.ResponseWriter, r *http.Request) {
	ctx, q := r.Context(), r.URL.Query()
	_, badOption := logOptions(q)
	of, badCopy := appCopies(inputOf(r, nil))
	if err := cmp.Or(badOption, badCopy); err != nil {
		wire.WriteError(w, err)
		return
	}
	copies, cursor, err := a.locateCopies(ctx, of, "")
	var places []topology.CopyStatus
	if err == nil {
		places, err = a.logSourcesOf(ctx, of, q.Get("host"), copies)
	}
	if err != nil {
		wire.WriteError(w, err)
		return
	}

	out := newLineWriter(w)
	past := a.pastLogs(q, places)
	out.replay = true
	next, connected := past.write(ctx, out)
	if out.flushAndStopBuffering() && past.follow && connected {
		a.followLogs(ctx, of, q, copies, cursor, next, out)
	}
}

// logSourcesOf returns the pairs of copy and host whose past output a request wants.
func (a *outputAPI) logSourcesOf(ctx context.Context, of control.AppCopies, host string, copies []topology.CopyStatus) ([]topology.CopyStatus, error) {
	app, n := of.App, of.N
	places := a.withFormerLogHosts(ctx, app, n, copies)
	if n != nil && len(places) == 0 {
		return nil, api.Errorf(api.CodeNotFound, "find copy %s/%d: app %s has no such copy (ganglion status %s)", app, *n, app, app)
	}
	if host != "" {
		places = slices.DeleteFunc(places, func(c topology.CopyStatus) bool { return c.Host != host })
	}
	return places, nil
}

// followLogs streams the new output of an app's copies, and follows copies that move. next holds the positions up to
// which past output was sent.
func (a *outputAPI) followLogs(
	ctx context.Context, of control.AppCopies, asked url.Values, copies []topology.CopyStatus, cursor string, next map[string]string, out *lineWriter,
) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var reading sync.WaitGroup
	defer reading.Wait()
	known := map[string]bool{}
	for {
		for _, c := range copies {
			place := copyHostKey(c)
			if c.Host == "" || known[place] {
				continue // it has no host yet, or is already being read on this host
			}
			known[place] = true
			q := logQueryForCopy(asked, c)
			if at := next[place]; at != "" {
				q = queryWith(q, "after", at)
			}
			reading.Go(func() { a.followCopy(ctx, c, q, out) })
		}

		wait := locateEvery
		// Only a leader returns a cursor. Without a leader each lookup has to ask all hosts, so poll less often.
		if cursor == "" {
			wait = locateTimeout
		}
		if !sleep.For(ctx, wait) {
			return
		}
		if now, next, err := a.locateCopies(ctx, of, cursor); err == nil {
			copies, cursor = now, next
		}
	}
}

func copyHostKey(c topology.CopyStatus) string { return c.ID + " " + c.Host }

// followCopy forwards a copy's output from one host while that host is in the mesh. It reconnects after each interruption.
func (a *outputAPI) followCopy(ctx context.Context, c topology.CopyStatus, q url.Values, out *lineWriter) {
	var retry sleep.Backoff
	broken := false // true once the client has been notified of the current interruption
	for {
		m, ok := gossip.Find(a.pool.Members(), c.Host)
		err := errors.New("read output: gossip does not know host " + c.Host)
		if ok {
			err = streamOutput(ctx, a.connections.ClientForMember(m), c, q, func() {}, func(chunk api.LogChunk) bool {
				if chunk.Next != "" {
					retry.Reset()
					broken, q = false, queryWith(q, "after", chunk.Next)
				}
				return out.putJSON(chunk)
			})
		}

		if err != nil && !broken && ctx.Err() == nil {
			broken = true
			out.putJSON(api.LogChunk{Copy: c.ID, Host: c.Host, Error: err.Error()})
		}
		if !ok || m.Status == gossip.StatusLeft || !retry.Wait(ctx) {
			return
		}
	}
}

// locateTimeout is how long a request for logs waits for a leader to locate the copies: long
// enough for an election.
const locateTimeout = 6 * time.Second

// locateCopies asks the leader for the copies that a request names, and returns the status cursor of the answer. If
// after is set, it waits for a change since that cursor, and fails on timeout. Without a leader the reachable hosts
// answer, and the cursor is empty.
func (a *outputAPI) locateCopies(ctx context.Context, of control.AppCopies, after string) (copies []topology.CopyStatus, cursor string, err error) {
	var st topology.AppStatus
	asking, cancel := context.WithTimeout(ctx, locateTimeout)
	defer cancel()
	app, n := of.App, of.N
	query, self := url.Values{"app": {app}, "stale": {api.StaleAllowed}}, a.connections.Client(a.self.Addr())
	if after != "" {
		query = url.Values{"app": {app}, "after": {after}}
	}
	head, err := self.GetWithHeader(asking, "/v1/status", query, &st)
	if err != nil && after == "" && asking.Err() != nil {
		head, err = self.GetWithHeader(ctx, "/v1/status", queryWith(query, "stale", api.StaleNow), &st)
	}
	if err != nil {
		return nil, "", err
	}

	cursor = head.Get(wire.HeaderCursor)
	if n == nil {
		return st.Copies, cursor, nil
	}
	want := workload.CopyID{App: app, N: *n}.String()
	return slices.DeleteFunc(st.Copies, func(c topology.CopyStatus) bool { return c.ID != want }), cursor, nil
}
