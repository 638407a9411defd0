package control

import (
	"context"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// draft holds the commands of a batch that are checked and not yet committed.
type draft struct {
	base     *state.State // the state before the batch
	state    *state.State // the state that the commands would leave
	commands []state.Command
	changing []int // the index of the operation of each command; some operations need none

	requestID string   // the idempotency key of the batch, or ""
	steps     []step   // the operations
	revisions []uint64 // by operation
	current   int      // the index of the operation that runs
}

// requestIDOf returns the idempotency key under which an operation is committed if it has a log entry of its own.
func (d *draft) requestIDOf(operation int) string {
	return stepRequestID(d.requestID, d.steps[operation].key)
}

func stepRequestID(requestID, stepKey string) string {
	if requestID == "" {
		return ""
	}
	return requestID + "/" + stepKey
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

// step is one of several operations that are committed together.
type step struct {
	name api.Operation // the action and its target; the body is not read
	key  string        // identifies the step among those of its request, also when the request is repeated
	// run calls the operation within the draft. It returns the place in its answer for the revision, which is known only
	// after the commit.
	run func(*transaction) (revision *uint64, _ error)
}

// batch checks several operations, and commits them only if none is refused.
func (ctl *Control) batch(ctx context.Context, tx *transaction, req api.BatchRequest) (resp api.BatchResponse, _ error) {
	if n := len(req.Operations); n == 0 || n > state.MaxApps {
		return resp, api.Errorf(api.CodeInvalid, "read batch: it has %d operations, want 1 to %d", n, state.MaxApps)
	}
	st, err := tx.read(ctx)
	if err != nil {
		return resp, err
	}

	var steps []step
	answers := make([]draftedAnswer, len(req.Operations))
	for i, op := range req.Operations {
		steps = append(steps, step{name: op, key: strconv.Itoa(i), run: func(tx *transaction) (_ *uint64, err error) {
			answers[i], err = ctl.draftOperation(ctx, tx, op)
			return answers[i].revision, err
		}})
	}
	if err := runSteps(ctx, tx, st, req.Project, steps, req.DryRun); err != nil {
		return resp, err
	}

	for _, a := range answers {
		encoded, err := json.Marshal(a.response)
		if err != nil {
			return resp, err
		}
		resp.Results = append(resp.Results, encoded)
	}
	return resp, nil
}

// runSteps checks the steps in order, beginning with the state st. Unless it refuses one or dryRun is set, it then commits
// them. project is set if the steps stand for that whole project.
func runSteps(ctx context.Context, tx *transaction, st *state.State, project string, steps []step, dryRun bool) error {
	d := &draft{base: st, state: st, requestID: tx.caller.RequestID, steps: steps, revisions: slices.Repeat([]uint64{st.Revision()}, len(steps))}
	begun := st.HasAccepted(d.requestID) // whether an earlier leader has committed the request, or a part of it
	var names []api.Operation
	for i, s := range steps {
		begun, names = begun || st.HasAccepted(d.requestIDOf(i)), append(names, s.name)
	}

	var revisions []*uint64
	err := tx.caller.CheckCoversProject(st, api.BatchRequest{Operations: names, Project: project})
	if err == nil {
		revisions, err = d.runAll(*tx)
	}
	if err != nil && begun {
		return api.Errorf(api.CodeUnknown,
			"commit change: it was accepted at least in part, but the answer was lost (%v); see ganglion status before you try again", err)
	} else if err != nil {
		return err
	}

	if !dryRun {
		if committed, err := commitAll(ctx, tx, d); err != nil && (begun || committed > 0) {
			return partlyCommitted(mesh.APIError(err), names, d.changing[committed])
		} else if err != nil {
			return err
		}
	}
	for i, revision := range revisions {
		*revision = d.revisions[i]
	}
	return nil
}

// draftedAnswer is the response to one operation of a batch. Its revision is known only after the commit.
type draftedAnswer struct {
	response any     // a pointer, for encoding
	revision *uint64 // points into response
}

// runAll runs the steps against the draft, and returns the places for their revisions.
func (d *draft) runAll(tx transaction) (revisions []*uint64, _ error) {
	tx.draft = d
	for i, s := range d.steps {
		d.current = i
		revision, err := s.run(&tx)
		if err != nil {
			return nil, err
		}
		revisions = append(revisions, revision)
	}
	return revisions, nil
}

// draftOperation calls the operation that one entry of a batch names.
func (ctl *Control) draftOperation(ctx context.Context, tx *transaction, op api.Operation) (draftedAnswer, error) {
	verb := string(op.Action)
	switch op.Action {
	case api.BatchStop, api.BatchStart, api.BatchRestart, api.BatchDismiss:
		on, err := copiesOf(op)
		resp, err := callInBatch(ctx, ctl, tx, verb, ActOnApp, AppAction{on, verb}, err)
		return draftedAnswer{resp, &resp.Revision}, err
	case api.BatchBackup:
		on, err := copiesOf(op)
		resp, err := callInBatch(ctx, ctl, tx, verb, BackUpCopies, on, err)
		return draftedAnswer{resp, &resp.Revision}, err
	case api.BatchRollback:
		req, err := copiesAndBodyOf[api.RollbackRequest](op)
		resp, err := callInBatch(ctx, ctl, tx, verb, Rollback, Named[api.RollbackRequest]{req.App, req.Body}, err)
		return draftedAnswer{resp, &resp.Revision}, err
	case api.BatchMove:
		req, err := copiesAndBodyOf[api.MoveRequest](op)
		resp, err := callInBatch(ctx, ctl, tx, verb, MoveCopy, req, err)
		return draftedAnswer{resp, &resp.Revision}, err
	case api.BatchRecover:
		req, err := copiesAndBodyOf[api.RecoverRequest](op)
		resp, err := callInBatch(ctx, ctl, tx, verb, RecoverCopy, req, err)
		return draftedAnswer{resp, &resp.Revision}, err
	case api.BatchDelete:
		on, err := copiesOf(op)
		resp, err := callInBatch(ctx, ctl, tx, verb, DeleteApp, on.App, err)
		return draftedAnswer{resp, &resp.Revision}, err
	case api.BatchRollbackSecret:
		req := Named[api.SecretRollbackRequest]{Name: op.Target}
		err := decodeBodyOf(op, &req.Body)
		resp, err := callInBatch(ctx, ctl, tx, verb, rollbackOneSecret, req, err)
		return draftedAnswer{resp, &resp.Revision}, err
	}
	return draftedAnswer{}, api.Errorf(api.CodeInvalid, "read batch: unknown action %q", clip.Text(verb))
}

// callInBatch is Op.Call within a transaction, unless decoding the request has failed. The response is never nil.
func callInBatch[Req, Resp any](ctx context.Context, ctl *Control, tx *transaction, verb string, op Op[Req, Resp], req Req, decodeErr error) (*Resp, error) {
	if decodeErr != nil {
		return new(Resp), decodeErr
	}
	if err := ctl.authorize(tx.caller, op.Permission, verb, req); err != nil {
		return new(Resp), err
	}
	inner := *tx
	inner.caller = tx.caller.At(op.Permission.TokenAccess())
	resp, err := op.run(ctl, ctx, &inner, req)
	return &resp, err
}

// copiesOf returns the app or the copy that an entry of a batch names.
func copiesOf(op api.Operation) (AppCopies, error) {
	app, number, oneCopy := strings.Cut(op.Target, "/")
	if oneCopy && (number == "" || op.Action == api.BatchDelete || op.Action == api.BatchRollback || op.Action == api.BatchDismiss) {
		return AppCopies{}, api.Errorf(api.CodeInvalid, "%s: name the app without a slash", clip.Text(op.String()))
	}
	n, err := ParseCopyNumber(number)
	return AppCopies{App: app, N: n}, err
}

func copiesAndBodyOf[Body any](op api.Operation) (req OnCopies[Body], err error) {
	if req.AppCopies, err = copiesOf(op); err == nil {
		err = decodeBodyOf(op, &req.Body)
	}
	return req, err
}

func decodeBodyOf(op api.Operation, v any) error {
	if len(op.Body) == 0 {
		return nil
	}
	return Decode(op.Body, v)
}

// commitAll commits the commands of a draft, records their revisions, and returns how many are committed. It uses one log
// entry if they fit in one.
func commitAll(ctx context.Context, tx *transaction, d *draft) (committed int, _ error) {
	needsOwnEntry := func(c state.Command) bool { return !c.FitsInBatch() }
	fit := len(d.commands) <= state.MaxBatch && !slices.ContainsFunc(d.commands, needsOwnEntry)
	if fit && len(d.commands) > 1 {
		res, err := tx.commit(ctx, state.Command{Batch: &state.Batch{Commands: d.commands}})
		if err != nil {
			return 0, err
		}
		for _, operation := range d.changing {
			d.revisions[operation] = res.Revision
		}
		return len(d.commands), nil
	}

	node := tx.raft.Node()
	for _, cmd := range d.commands {
		if node == nil {
			return 0, &consensus.NotLeaderError{}
		} else if err := node.RequireFeatureLevel(ctx, cmd); err != nil {
			return 0, err
		}
	}
	ctx = context.WithoutCancel(ctx) // all entries follow, even if the client goes away
	for i, cmd := range d.commands {
		res, err := tx.commitWith(ctx, cmd, d.requestIDOf(d.changing[i]), commitTimeout)
		if err != nil {
			return i, err
		}
		d.revisions[d.changing[i]] = res.Revision
	}
	return len(d.commands), nil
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
