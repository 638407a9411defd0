package client

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// Batch collects operations, and sends them to the leader in one request. The leader checks all of them first, and commits
// none if it refuses one.
//
// The methods that add an operation return its Change. Check and Commit fill in its Response, and it can be waited for
// after Commit.
//
// Moves enter the log in turn. If one fails after the check, the error
// lists the operations that are left.
type Batch struct {
	client  *Client
	project string
	steps   []batchStep
	invalid error // the first operation that the leader would misread
}

// batchStep is one operation of a Batch.
type batchStep struct {
	operation api.Operation
	accept    func(answer json.RawMessage) error // fills in the operation's Change; nil if it has none
}

// NewBatch returns an empty batch. If its operations stand for a whole project, name the project. The leader then refuses
// the batch if the caller's token covers only a part of what the operations concern in that project.
func (c *Client) NewBatch(project string) *Batch { return &Batch{client: c, project: project} }

func newOperation(action api.BatchAction, target string, body any) api.Operation {
	op := api.Operation{Action: action, Target: target}
	if body != nil {
		op.Body, _ = json.Marshal(body) // cannot fail for the requests of package api
	}
	return op
}

// newStep returns the step of an operation whose answer is an R, and the Change that the step fills in.
func newStep[R any](c *Client, op api.Operation, goal func(R) waitCondition) (batchStep, *Change[R]) {
	step, change := batchStep{operation: op}, &Change[R]{client: c}
	step.accept = func(answer json.RawMessage) error {
		var resp R
		err := json.Unmarshal(answer, &resp)
		change.Response, change.goal = resp, goal(resp)
		return err
	}
	return step, change
}

// Control adds the operation of Client.Control.
func (b *Batch) Control(verb Verb, target string) *Change[api.ApplyResponse] {
	step, change := newStep(b.client, newOperation(api.BatchAction(verb), target, nil),
		func(resp api.ApplyResponse) waitCondition { return controlCondition(verb, target, resp) })
	b.steps, b.invalid = append(b.steps, step), cmp.Or(b.invalid, verb.validate(target))
	return change
}

// Delete adds the operation of Client.Delete.
func (b *Batch) Delete(app string) *Change[api.ApplyResponse] {
	step, change := newStep(b.client, newOperation(api.BatchDelete, app, nil),
		func(api.ApplyResponse) waitCondition { return deletionCondition(app) })
	b.steps = append(b.steps, step)
	return change
}

// Dismiss adds the operation of Client.Dismiss.
func (b *Batch) Dismiss(app string) {
	b.steps = append(b.steps, batchStep{operation: newOperation(api.BatchDismiss, app, nil)})
}

// BackUp adds the operation of Client.BackUp.
func (b *Batch) BackUp(target string) *Change[api.BackupResponse] {
	step, change := newStep(b.client, newOperation(api.BatchBackup, target, nil),
		func(api.BackupResponse) waitCondition { return backupCondition(target) })
	b.steps = append(b.steps, step)
	return change
}

// Recover adds the operation of Client.Recover.
func (b *Batch) Recover(target string, req api.RecoverRequest) *Change[api.RecoverResponse] {
	step, change := newStep(b.client, newOperation(api.BatchRecover, target, req),
		func(resp api.RecoverResponse) waitCondition { return recoveryCondition(target, resp) })
	b.steps = append(b.steps, step)
	return change
}

// Check returns the error with which the leader would refuse the batch. It changes nothing.
func (b *Batch) Check(ctx context.Context) error { return b.send(ctx, true) }

// Commit commits the operations. If it is unknown whether they were committed, the error is a *ChangeError.
func (b *Batch) Commit(ctx context.Context) error {
	err := b.send(ctx, false)
	if isCode(err, api.CodeUnknown) {
		return &ChangeError{Outcome: OutcomeUnknown, err: err}
	}
	return err
}

func (b *Batch) operations() (list []api.Operation) {
	for _, step := range b.steps {
		list = append(list, step.operation)
	}
	return list
}

func (b *Batch) send(ctx context.Context, dryRun bool) error {
	if b.invalid != nil || len(b.steps) == 0 {
		return b.invalid
	}
	resp, err := postOnce[api.BatchResponse](ctx, b.client, "/v1/batch", api.BatchRequest{Operations: b.operations(), Project: b.project, DryRun: dryRun})
	if err != nil {
		return err
	}
	if len(resp.Results) != len(b.steps) {
		return fmt.Errorf("read the answer to %d operations: it has %d results", len(b.steps), len(resp.Results))
	}
	for i, step := range b.steps {
		if step.accept != nil {
			if err := step.accept(resp.Results[i]); err != nil {
				return fmt.Errorf("read the answer to %s: %w", step.operation, err)
			}
		}
	}
	return nil
}
