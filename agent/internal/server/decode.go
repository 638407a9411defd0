package server

import (
	"cmp"
	"encoding/json"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/control"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
	"github.com/ganglion-mesh/ganglion/internal/wire"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// ReadBody reads the body of a request, up to the limit of its route.
func ReadBody(r *http.Request) ([]byte, error) {
	limit := int64(wire.MaxBody)
	switch r.URL.Path {
	case "/v1/report", "/v1/report/changes":
		limit = wire.MaxReport
	case "/v1/restore":
		limit = wire.MaxRestore
	}
	if r.ContentLength > limit && limit == wire.MaxRestore { // refuse at once, because reading that much takes long
		return nil, api.Errorf(api.CodeInvalid, "restore: the snapshot has %s as JSON, the limit is %s; nothing was changed; take an earlier snapshot",
			bytesize.Binary(r.ContentLength), bytesize.Binary(limit))
	}
	body, err := io.ReadAll(io.LimitReader(r.Body, limit+1))
	if err != nil {
		return nil, api.Errorf(api.CodeInvalid, "read request: %v", err)
	}
	if int64(len(body)) > limit {
		return nil, api.Errorf(api.CodeInvalid, "read request: larger than %d bytes", limit)
	}
	return body, nil
}

// inputOf returns the path, the query and the body of r. The functions below decode them into the request of an operation.
func inputOf(r *http.Request, body []byte) control.Input {
	return control.Input{Param: r.PathValue, Query: r.URL.Query(), Body: body}
}

// nameInPath returns the app, host or other object that the path names, or "".
func nameInPath(in control.Input) string {
	return cmp.Or(in.Param("app"), in.Param("name"), in.Param("host"), in.Param("digest"), in.Param("set"), in.Param("id"))
}

// targetOf returns the object that a permission is checked for: the one in the path, or else the app of a query that has no other
// parameter.
func targetOf(in control.Input) string {
	if name := nameInPath(in); name != "" {
		return name
	}
	if len(in.Query) == 1 {
		return in.Query.Get("app")
	}
	return ""
}

func noInput(control.Input) (control.None, error) { return control.None{}, nil }

func pathName(in control.Input) (string, error) { return nameInPath(in), nil }

func queryText(key string) func(control.Input) (string, error) {
	return func(in control.Input) (string, error) { return in.Query.Get(key), nil }
}

func isSet(in control.Input, key string) bool { return in.Query.Get(key) == "true" }

func queryFlag(key string) func(control.Input) (bool, error) {
	return func(in control.Input) (bool, error) { return isSet(in, key), nil }
}

func jsonBody[Req any](in control.Input) (req Req, err error) {
	err = control.Decode(in.Body, &req)
	return req, err
}

func optionalBody[Req any](in control.Input) (req Req, err error) {
	if len(in.Body) > 0 {
		err = control.Decode(in.Body, &req)
	}
	return req, err
}

// agentBody decodes a request from another agent. It allows unknown fields, because a newer release may add some. If
// its reports were rejected for that, the host would appear to be down.
func agentBody[Req any](in control.Input) (req Req, _ error) {
	if err := json.Unmarshal(in.Body, &req); err != nil {
		return req, api.Errorf(api.CodeInvalid, "read request: %v", err)
	}
	return req, nil
}

func nameAndBody[Body any](in control.Input) (control.Named[Body], error) {
	b, err := jsonBody[Body](in)
	return control.Named[Body]{Name: nameInPath(in), Body: b}, err
}

func nameAndOptionalBody[Body any](in control.Input) (control.Named[Body], error) {
	b, err := optionalBody[Body](in)
	return control.Named[Body]{Name: nameInPath(in), Body: b}, err
}

func copyNumber(in control.Input) (*int, error) {
	return control.ParseCopyNumber(in.Query.Get("copy"))
}

func appCopies(in control.Input) (control.AppCopies, error) {
	n, err := copyNumber(in)
	return control.AppCopies{App: in.Param("app"), N: n}, err
}

func copiesAndBody[Body any](in control.Input) (control.OnCopies[Body], error) {
	on, badCopy := appCopies(in)
	b, badBody := jsonBody[Body](in)
	return control.OnCopies[Body]{AppCopies: on, Body: b}, cmp.Or(badCopy, badBody)
}

func releaseQuery(in control.Input) (control.ReleaseQuery, error) {
	number, err := strconv.Atoi(in.Param("number"))
	if err != nil {
		return control.ReleaseQuery{}, api.Errorf(api.CodeInvalid, "read release: want its number, as ganglion history PROJECT lists it")
	}
	return control.ReleaseQuery{Project: in.Param("set"), Number: number}, nil
}

func appAction(in control.Input) (control.AppAction, error) {
	on, err := appCopies(in)
	return control.AppAction{AppCopies: on, Verb: in.Param("verb")}, err
}

func programOp(op state.LiveProgramOp) func(control.Input) (control.Named[state.LiveProgramOp], error) {
	return func(in control.Input) (control.Named[state.LiveProgramOp], error) {
		return control.Named[state.LiveProgramOp]{Name: in.Param("set"), Body: op}, nil
	}
}

func programRun(in control.Input) (control.ProgramRun, error) {
	return control.ProgramRun{Set: in.Param("set"), Run: in.Param("run")}, nil
}

// secretBody decodes a request to set a secret. Its error does not quote the body. The operation refuses a name that is not valid.
func secretBody(in control.Input) (control.Named[api.SetSecretRequest], error) {
	req, err := nameAndBody[api.SetSecretRequest](in)
	if syntax.CheckName(req.Name) == nil && (err != nil || !json.Valid(in.Body)) {
		return req, api.Errorf(api.CodeInvalid, `set secret %s: want a JSON object with "value" in base64, or "generate" or "rollback"`, req.Name)
	}
	return req, nil
}

// joinBody decodes a request to join. A malformed one counts as empty, so that the answer says that this host has a mesh.
func joinBody(in control.Input) (req api.JoinRequest, _ error) {
	if control.Decode(in.Body, &req) != nil {
		req = api.JoinRequest{}
	}
	return req, nil
}

func reportChanges(in control.Input) (control.ReportDiff, error) {
	changes, err := agentBody[peerapi.ReportChanges](in)
	return control.ReportDiff{ReportChanges: changes, Size: len(in.Body)}, err
}

func setsQuery(in control.Input) (control.SetsQuery, error) {
	return control.SetsQuery{Able: isSet(in, "able"), Deployed: isSet(in, "deployed"), Images: isSet(in, "images")}, nil
}

func intentsQuery(in control.Input) (control.IntentsQuery, error) {
	q := in.Query
	return control.IntentsQuery{Set: q.Get("set"), Name: q.Get("name"), Version: q.Get("version")}, nil
}

func backupQuery(in control.Input) (api.BackupQuery, error) {
	q := in.Query
	return api.BackupQuery{Target: q.Get("target"), Of: q.Get("of"), Mesh: q.Get("mesh")}, nil
}

func endpointsQuery(in control.Input) (control.EndpointsQuery, error) {
	return control.EndpointsQuery{App: in.Param("app"), Try: isSet(in, "try")}, nil
}

func operatorQuery(in control.Input) (control.OperatorQuery, error) {
	return control.OperatorQuery{ID: in.Param("id"), Wait: isSet(in, "wait"), Package: in.Query.Get("package")}, nil
}

func packageFilesQuery(in control.Input) (control.PackageFilesQuery, error) {
	return control.PackageFilesQuery{Digest: in.Param("digest"), Texts: in.Query["text"], Local: isSet(in, "local")}, nil
}

func fetchQuery(in control.Input) (control.FetchQuery, error) {
	return control.FetchQuery{Digest: in.Param("digest"), From: in.Query.Get("from")}, nil
}

func assignmentsQuery(in control.Input) (control.AssignmentsQuery, error) {
	q := in.Query
	after, err := mesh.ParseAssignmentsVersion(q)
	req := control.AssignmentsQuery{Host: q.Get("host"), After: after, Wait: mesh.ParseWait(q), Confirm: q.Get("confirm") == "true"}
	if term, err := strconv.ParseUint(q.Get("term"), 10, 64); err == nil {
		req.Term = &term
	}
	return req, err
}

func namesQuery(in control.Input) (control.NamesQuery, error) {
	q := in.Query
	version, _ := strconv.ParseUint(q.Get("version"), 10, 64) // without a cursor, the answer is the whole table
	changes := names.ChangesRequest{At: names.Cursor{Journal: q.Get("journal"), Version: version}, Patch: q.Get("patch") == "true"}
	return control.NamesQuery{Changes: changes, Wait: mesh.ParseWait(q)}, nil
}

func debugQuery(in control.Input) (control.DebugQuery, error) {
	q := in.Query
	cpu, err := time.ParseDuration(cmp.Or(q.Get("cpu"), "0"))
	if err != nil || cpu < 0 || cpu > api.MaxDebugCPU {
		return control.DebugQuery{}, api.Errorf(api.CodeInvalid, "cpu %q: want a duration of at most %v", clip.Text(q.Get("cpu")), api.MaxDebugCPU)
	}
	last, err := strconv.ParseUint(cmp.Or(q.Get("events"), strconv.Itoa(api.MaxDebugEvents)), 10, 64)
	if err != nil || last > api.MaxDebugEvents {
		return control.DebugQuery{}, api.Errorf(api.CodeInvalid, "events %q: want a number of at most %d", clip.Text(q.Get("events")), api.MaxDebugEvents)
	}
	return control.DebugQuery{CPU: cpu, Events: last}, nil
}

func parseRunsQuery(in control.Input) (q runsQuery, err error) {
	q = runsQuery{app: in.Param("app"), last: defaultRuns}
	if text := in.Query.Get("last"); text != "" {
		if q.last, err = strconv.Atoi(text); err != nil || q.last < 1 || q.last > maxRuns {
			return q, api.Errorf(api.CodeInvalid, "last %q: want a number of runs from 1 to %d", clip.Text(text), maxRuns)
		}
	}
	q.copy, err = copyNumber(in)
	return q, err
}
