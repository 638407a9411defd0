package server

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// A batch runs the handler of each operation with a draft in its context. The handler checks rights and consents as it does
// for a request of its own, but commit then only adds the command to the draft. The commands enter the log after the last
// handler has accepted its operation.

// draft holds the commands of a batch that are checked and not yet committed.
type draft struct {
	state    *state.State // the state that the commands would leave
	commands []state.Command
	changing []int // the index of the operation of each command; some operations need none

	requestID string   // the idempotency key of the batch, or ""
	revisions []uint64 // by operation
	current   int      // the index of the operation whose handler runs
}

// draftKey is the context key of a request's draft.
type draftKey struct{}

// requestIDOf returns the idempotency key under which an operation is committed if it has a log entry of its own.
func (d *draft) requestIDOf(operation int) string {
	if d.requestID == "" {
		return ""
	}
	return d.requestID + "/" + strconv.Itoa(operation)
}

// add applies the command of the current operation to the draft's state. It leaves out a command that an earlier attempt of
// the same request has committed.
func (d *draft) add(cmd state.Command) (state.Result, error) {
	trial := d.state.FillInComputedFields(cmd)
	trial.At, trial.RequestID = time.Now().UnixMilli(), d.requestIDOf(d.current)
	if d.state.HasAccepted(d.requestID) {
		trial = state.Command{Batch: &state.Batch{}, RequestID: d.requestID} // yields the first result of the batch
	}

	next, res := d.state.Apply(d.state.Revision()+1, trial)
	switch {
	case res.Err != nil:
		return state.Result{}, mesh.Rejection(res.Err)
	case res.Repeated:
		d.revisions[d.current] = res.Revision
	default:
		d.state, d.commands, d.changing = next, append(d.commands, cmd), append(d.changing, d.current)
	}
	return res, nil
}

// withDraft returns state. Within a batch it returns the state that the earlier operations would leave.
func withDraft(ctx context.Context, state *state.State) *state.State {
	if d, ok := ctx.Value(draftKey{}).(*draft); ok {
		return d.state
	}
	return state
}

// postBatch checks several operations, and commits them only if none is refused.
func (aa *appsAPI) postBatch(r *http.Request, body []byte) (any, error) {
	var req api.BatchRequest
	if err := Decode(body, &req); err != nil {
		return nil, err
	}
	if n := len(req.Operations); n == 0 || n > state.MaxApps {
		return nil, api.Errorf(api.CodeInvalid, "read batch: it has %d operations, want 1 to %d", n, state.MaxApps)
	}
	state, err := aa.raft.LinearizableState(r.Context())
	if err != nil {
		return nil, err
	}
	d := &draft{state: state, requestID: r.Header.Get(wire.HeaderRequest), revisions: slices.Repeat([]uint64{state.Revision()}, len(req.Operations))}
	begun := state.HasAccepted(d.requestID) // whether an earlier leader has committed the request, or a part of it
	for i := range req.Operations {
		begun = begun || state.HasAccepted(d.requestIDOf(i))
	}

	answers, err := aa.draftAll(r, d, req)
	if err != nil && begun {
		return nil, api.Errorf(api.CodeUnknown,
			"commit change: it was accepted at least in part, but the answer was lost (%v); see ganglion status before you try again", err)
	} else if err != nil {
		return nil, err
	}

	if !req.DryRun {
		if committed, err := aa.commitAll(r, d); err != nil && (begun || committed > 0) {
			return nil, partlyCommitted(mesh.APIError(err), req.Operations, d.changing[committed])
		} else if err != nil {
			return nil, err
		}
	}
	return batchResponse(answers, d.revisions)
}

// draftAll checks the operations of a batch, adds their commands to the draft, and returns their answers.
func (aa *appsAPI) draftAll(r *http.Request, d *draft, req api.BatchRequest) (answers []any, _ error) {
	if err := checkRightsCoverProject(r, d.state, req); err != nil {
		return nil, err
	}
	drafting := context.WithValue(r.Context(), draftKey{}, d)
	for i, op := range req.Operations {
		d.current = i
		answer, err := aa.draftOperation(r.Clone(drafting), op)
		if err != nil {
			return nil, err
		}
		answers = append(answers, answer)
	}
	return answers, nil
}

// draftOperation runs the handler of one operation. r must be a request of its own, with the draft in its context.
func (aa *appsAPI) draftOperation(r *http.Request, op api.Operation) (any, error) {
	if len(op.Body) == 0 {
		op.Body = json.RawMessage("{}")
	}
	var h handler
	switch op.Action {
	case api.BatchStop, api.BatchStart, api.BatchRestart, api.BatchDismiss:
		h = aa.postAppAction
	case api.BatchBackup:
		h = aa.postBackup
	case api.BatchRollback:
		h = aa.postRollback
	case api.BatchMove:
		h = aa.postMove
	case api.BatchRecover:
		h = aa.postRecover
	case api.BatchDelete:
		h = aa.deleteApp
	case api.BatchRollbackSecret:
		return aa.draftSecretRollback(r, op)
	default:
		return nil, api.Errorf(api.CodeInvalid, "read batch: unknown action %q", clip.Text(string(op.Action)))
	}

	// The routes of these handlers need the right writeApp. The route of a batch has checked it, except for the app.
	app, n, oneCopy := strings.Cut(op.Target, "/")
	if err := checkCoveredByRights(r, string(op.Action), app); err != nil {
		return nil, err
	}
	if oneCopy && (n == "" || op.Action == api.BatchDelete || op.Action == api.BatchRollback || op.Action == api.BatchDismiss) {
		return nil, api.Errorf(api.CodeInvalid, "%s: name the app without a slash", clip.Text(op.String()))
	}
	r.SetPathValue("app", app)
	r.SetPathValue("verb", string(op.Action))
	r.URL.RawQuery = url.Values{"copy": {n}}.Encode()
	return h(r, op.Body)
}

// draftSecretRollback makes an earlier value of a secret current. A token for a project may do that with a value that came
// with an apply of the project, as it may apply that value again.
func (aa *appsAPI) draftSecretRollback(r *http.Request, op api.Operation) (any, error) {
	var req api.SecretRollbackRequest
	if err := Decode(op.Body, &req); err != nil {
		return nil, err
	}
	st := withDraft(r.Context(), nil)
	secret, _ := state.SecretsOf(st).Get(op.Target)
	value, _ := secret.Value(req.To)
	if _, foreign := forbiddenSecretValue(r, st, map[string][]byte{op.Target: nil}); foreign || rightsOf(r).Scoped() && !value.Declared {
		return nil, outOfScopeError(r, "roll back secret "+clip.Text(op.Target))
	}

	body, err := json.Marshal(api.SetSecretRequest{Rollback: true, To: req.To, NoRollout: true})
	if err != nil {
		return nil, err
	}
	r.SetPathValue("name", op.Target)
	return aa.secrets.postSecret(r, body)
}

// commitAll commits the commands of a draft, records their revisions, and returns how many are committed. It uses one log
// entry if they fit in one.
func (aa *appsAPI) commitAll(r *http.Request, d *draft) (committed int, _ error) {
	needsOwnEntry := func(c state.Command) bool { return !c.FitsInBatch() }
	fit := len(d.commands) <= state.MaxBatch && !slices.ContainsFunc(d.commands, needsOwnEntry)
	if fit && len(d.commands) > 1 {
		res, err := commit(r, aa.raft, state.Command{Batch: &state.Batch{Commands: d.commands}})
		if err != nil {
			return 0, err
		}
		for _, operation := range d.changing {
			d.revisions[operation] = res.Revision
		}
		return len(d.commands), nil
	}

	node := aa.raft.Node()
	for _, cmd := range d.commands {
		if node == nil {
			return 0, &consensus.NotLeaderError{}
		} else if err := node.RequireFeatureLevel(r.Context(), cmd); err != nil {
			return 0, err
		}
	}
	r = r.Clone(context.WithoutCancel(r.Context())) // all entries follow, even if the client goes away
	for i, cmd := range d.commands {
		r.Header.Set(wire.HeaderRequest, d.requestIDOf(d.changing[i]))
		res, err := commit(r, aa.raft, cmd)
		if err != nil {
			return i, err
		}
		d.revisions[d.changing[i]] = res.Revision
	}
	return len(d.commands), nil
}

// batchResponse encodes the answers of the handlers, each with the revision that was unknown when its handler ran.
func batchResponse(answers []any, revisions []uint64) (resp api.BatchResponse, _ error) {
	for i, answer := range answers {
		var fields map[string]json.RawMessage
		encoded, err := json.Marshal(answer)
		if err == nil {
			err = json.Unmarshal(encoded, &fields)
		}
		if err == nil {
			fields["revision"] = strconv.AppendUint(nil, revisions[i], 10)
			encoded, err = json.Marshal(fields)
		}
		if err != nil {
			return resp, err
		}
		resp.Results = append(resp.Results, encoded)
	}
	return resp, nil
}

// checkRightsCoverProject refuses operations that stand for a project, if they would also concern a part of it that the
// caller's token does not cover. The caller cannot see that part, so the error does not name it.
func checkRightsCoverProject(r *http.Request, st *state.State, req api.BatchRequest) error {
	rights := rightsOf(r)
	if req.Project == "" || !rights.Scoped() {
		return nil
	}
	hidden := slices.DeleteFunc(state.KeysOf(st.DeclarationsInSet(req.Project)), rights.Covers)
	for _, op := range req.Operations {
		if slices.ContainsFunc(hidden, func(key string) bool { return alsoConcerns(st, op, key) }) {
			operator, _ := operatorOf(r)
			return api.Errorf(api.CodeDenied, "%s %s: the project has more than operator %s may change (%s); name single apps, or ask for a token with more rights",
				clip.Text(string(op.Action)), clip.Text(req.Project), operator.Name, operator.Rights)
		}
	}
	return nil
}

// alsoConcerns reports whether an operation on a whole project, of which op is a part, would change a declaration.
func alsoConcerns(st *state.State, op api.Operation, key string) bool {
	app, isApp := st.App(key)
	if !isApp {
		return op.Action == api.BatchDelete
	}
	switch op.Action {
	case api.BatchStop:
		return !app.Stopped
	case api.BatchStart:
		return app.Stopped || len(app.StoppedCopies) > 0
	case api.BatchRestart:
		return !app.IsJob()
	case api.BatchDismiss:
		_, res := st.Apply(st.Revision()+1, state.Command{Dismiss: &state.DismissAppWarnings{App: key}})
		return res.Changed
	case api.BatchBackup:
		_, saved := app.Spec.Backup()
		return saved
	case api.BatchMove, api.BatchRecover:
		return len(app.Homes) > 0
	case api.BatchRollback: // only the apps that got their versions from one apply go back together
		target, _ := st.App(op.Target)
		givenUp, _ := app.RolledBackVersion()
		return !app.Spec.Once && givenUp == "" && app.DefaultRollbackVersion() != "" && lastAppliedIndex(app) == lastAppliedIndex(target)
	}
	return op.Action == api.BatchDelete
}

// lastAppliedIndex returns the log index of the last entry in an app's history, or 0.
func lastAppliedIndex(app state.App) uint64 {
	if len(app.History) == 0 {
		return 0
	}
	return app.History[len(app.History)-1].Index
}

// partlyCommitted returns the error of operations that were committed in turn, after the one with the index failed has
// failed. It lists the operations that are left.
func partlyCommitted(cause error, operations []api.Operation, failed int) error {
	list := func(operations []api.Operation) string {
		var texts []string
		for _, o := range operations {
			texts = append(texts, o.String())
		}
		return strings.Join(texts, ", ")
	}
	code := api.CodeOf(cause)
	switch code { // these two codes promise that nothing was changed
	case api.CodeNoLeader:
		code = api.CodeUnknown
	case api.CodeInvalid:
		code = api.CodeRejected
	}
	return api.Errorf(code, "%s: %v; already done: %s; left to do: %s", operations[failed], cause, list(operations[:failed]), list(operations[failed:]))
}
