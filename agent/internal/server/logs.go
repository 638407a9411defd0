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
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/control"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/data/volumes"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/ingress/proxy"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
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
	grep     *linePattern // nil selects all lines
	page     logPageMeter
	filtered bool // the value of api.LogChunk.Filtered
}

// logOptions parses the parameters of a request for output.
func logOptions(q url.Values) (opt logQuery, err error) {
	opt.Follow, opt.Version = q.Get("follow") == "true", q.Get("version")
	if t := q.Get("tail"); t != "" {
		if opt.Tail, err = strconv.Atoi(t); err != nil || opt.Tail < 0 {
			return opt, api.Errorf(api.CodeInvalid, "tail %q: want a number of lines", clip.Text(t))
		}
	}
	if limit := q.Get("limit"); limit != "" {
		if opt.page.limit, err = strconv.Atoi(limit); err != nil || opt.page.limit < 0 {
			return opt, api.Errorf(api.CodeInvalid, "limit %q: want a number of bytes", clip.Text(limit))
		}
	}
	filter, err := parseLogFilter(q)
	if err != nil {
		return opt, err
	}
	opt.Since, opt.Before, opt.grep, opt.filtered = filter.since, filter.until, filter.grep, wantsFilteredChunks(q)
	if opt.page.after = q.Get("after"); opt.page.after != "" {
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
	if err := a.readOutput(r.Context(), id, opt, func(c api.LogChunk) bool { return out.putJSON(c) && opt.page.add(c) }); err != nil {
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
		opt.Filter = func(c output.Chunk) []byte { return opt.grep.matchingLines(masked(c)) }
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
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, io.ErrClosedPipe) || ctx.Err() != nil {
		return nil
	}
	return err
}

// maxLocating is for how many apps of one request the copies are looked up at a time.
const maxLocating = 32

// locatedApp is an app whose logs a client wants.
type locatedApp struct {
	control.AppCopies
	copies []topology.CopyStatus
	cursor string     // of the status that has named the copies
	places []logPlace // have past output
}

// getLogs serves the logs of an app, and of those that ?also= adds.
func (s *Server) getLogs(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	first, badCopy := appCopies(inputOf(r, nil))
	apps, named := []*locatedApp{{AppCopies: first}}, map[string]bool{"": true, r.PathValue("app"): true}
	for _, app := range q["also"] {
		err := s.guard.Check(callerOf(r), rights.ReadApp, app, "GET /v1/logs/"+clip.Text(url.PathEscape(app)))
		if err == nil && named[app] {
			err = api.Errorf(api.CodeInvalid, "also %q: want the name of another app", clip.Text(app))
		}
		if err != nil {
			wire.WriteError(w, err)
			return
		}
		named[app], apps = true, append(apps, &locatedApp{AppCopies: control.AppCopies{App: app, N: first.N}})
	}
	q.Del("also")

	if _, badOption := logOptions(q); badOption != nil || badCopy != nil {
		wire.WriteError(w, cmp.Or(badOption, badCopy))
		return
	}
	s.output.streamLogs(r.Context(), w, q, apps)
}

// streamLogs streams the output of the copies of apps, or with ?copy=N of one. Past output comes first, from
// all hosts that have some, merged by time. With ?follow=true the client then gets new output, also after a copy moves.
func (a *outputAPI) streamLogs(ctx context.Context, w http.ResponseWriter, q url.Values, apps []*locatedApp) {
	var locating errgroup.Group
	locating.SetLimit(maxLocating)
	for _, app := range apps {
		locating.Go(func() error { return a.locateLogs(ctx, app, q.Get("host")) })
	}
	if err := locating.Wait(); err != nil {
		wire.WriteError(w, err)
		return
	}
	var places []logPlace
	for _, app := range apps {
		places = append(places, app.places...)
	}

	w.Header().Set(wire.HeaderApps, strconv.Itoa(len(apps)))
	out := newLineWriter(w)
	past := a.pastLogs(q, places)
	out.replay = true
	if connected := past.write(ctx, out); out.flushAndStopBuffering() && past.follow && connected {
		a.followLogs(ctx, apps, newLogFollower(past, out))
	}
}

// locateLogs finds the copies of an app, and the places whose past output a request wants.
func (a *outputAPI) locateLogs(ctx context.Context, app *locatedApp, host string) (err error) {
	if app.copies, app.cursor, err = a.locateCopies(ctx, app.AppCopies, ""); err != nil {
		return err
	}
	app.places = a.logPlacesOf(ctx, app.App, app.N, app.copies)
	if app.N != nil && len(app.places) == 0 {
		return api.Errorf(api.CodeNotFound, "find copy %s/%d: app %[1]s has no such copy (ganglion status %[1]s)", app.App, *app.N)
	}
	if host != "" {
		app.places = slices.DeleteFunc(app.places, func(p logPlace) bool { return p.Host != host })
	}
	return nil
}

func copyHostKey(c topology.CopyStatus) string { return c.ID + " " + c.Host }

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
