package client

import (
	"context"
	"fmt"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// RestoreQuestions lets a caller decide where a restore from backups is in doubt. The zero value loses no data.
type RestoreQuestions struct {
	// Choose is called when a copy has several unrelated backup histories, for example because it once started over with an
	// empty volume. It receives the default backup and the alternatives, and must return one of them. If Choose is nil, the
	// default is used with a warning, unless it may be empty.
	Choose func(last api.Backup, doubt api.BackupDoubt) (api.Backup, error)
	// LosePresent is called if a dump is to be loaded into a running app whose present data cannot be saved. It returns nil to
	// overwrite that data. If LosePresent is nil, the restore fails.
	LosePresent func(app string, cause error) error
}

// Recovery is a plan to replace the data of one copy.
type Recovery struct {
	Planned api.RecoverResponse // the response of a dry run

	client    *Client
	target    string
	req       api.RecoverRequest
	questions RestoreQuestions
}

// PlanRecovery chooses the data and the host that Recover would take. It changes nothing.
func (c *Client) PlanRecovery(ctx context.Context, target string, req api.RecoverRequest, questions RestoreQuestions) (*Recovery, error) {
	req.DryRun = true
	dryRun, err := c.sendRecovery(ctx, target, req)
	if err != nil {
		return nil, err
	}

	planned := dryRun.Response
	if planned.Backup != nil {
		req.Backup = new(*req.Backup)
		req.Backup.ID = planned.Backup.ID
		if len(planned.Doubt.Others) > 0 && questions.Choose != nil {
			chosen, err := questions.Choose(*planned.Backup, planned.Doubt)
			if err != nil {
				return nil, err
			}
			req.Backup.ID, questions.Choose = chosen.ID, nil
			return c.PlanRecovery(ctx, target, req, questions)
		}
		if err := planned.Doubt.CheckDefault(*planned.Backup); err != nil {
			return nil, err
		}
	}
	req.Host, req.DryRun = planned.To, false
	return &Recovery{Planned: planned, client: c, target: target, req: req, questions: questions}, nil
}

// Begin commits the recovery, with the planned backup and host. Before a dump is loaded into a running app, it backs up the
// app's present data. timeout limits that backup as in Change.Wait.
func (r *Recovery) Begin(ctx context.Context, timeout time.Duration) (*Change[api.RecoverResponse], error) {
	if err := r.client.savePresentData(ctx, r.Planned, r.questions, timeout); err != nil {
		return nil, err
	}
	return r.client.sendRecovery(ctx, r.target, r.req)
}

// savePresentData backs up the data that a planned recovery would overwrite. Only the load of a dump into a running app does
// so. After a failure the caller may go on, because a broken database is the usual reason for a restore.
func (c *Client) savePresentData(ctx context.Context, planned api.RecoverResponse, questions RestoreQuestions, timeout time.Duration) error {
	if !planned.Live {
		return nil
	}
	app, _ := splitTarget(planned.Copy)
	var result Result
	change, err := c.BackUp(ctx, app)
	if err == nil {
		result, err = change.Wait(ctx, timeout)
	}

	switch {
	case err == nil:
		c.notifyf(NoticeNote, "%s: its present data is saved as backup %s, which is now the newest; to repeat this restore, say --id %s",
			app, textfile.Escaped(result.Apps[0].Data[0].Backup.Snapshot), textfile.Escaped(planned.Backup.ID))
		return nil
	case ctx.Err() != nil:
		return fmt.Errorf("restore %s: nothing was restored: save its present data: %w", app, err)
	case questions.LosePresent != nil:
		return questions.LosePresent(app, err)
	}
	return fmt.Errorf("restore %s: its present data cannot be saved, so nothing was restored: %w; "+
		"to overwrite that data for good, add --lose-present-data", app, err)
}
