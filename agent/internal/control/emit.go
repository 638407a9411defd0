package control

import (
	"context"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/eventlog/subjects"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// emit records a user's event on this host, and returns when the event is on disk. It works without a leader.
func (ctl *Control) emit(_ context.Context, tx *transaction, req api.EmitRequest) (api.Emitted, error) {
	if err := syntax.CheckName(req.Name); err != nil {
		return api.Emitted{}, api.Errorf(api.CodeInvalid, "emit %q: %v", clip.Text(req.Name), err)
	}

	e, err := ctl.cfg.Recorder.Append(eventlog.New(eventlog.UserSubject(req.Name, ctl.self.Name), events.UserEmitted{Name: req.Name, By: tx.caller.Name()}))
	if err == nil {
		err = ctl.cfg.Recorder.Sync()
	}
	if err != nil {
		return api.Emitted{}, api.Errorf(api.CodeInternal, "emit %s on host %s: %v", req.Name, ctl.self.Name, err)
	}
	return api.Emitted{ID: e.ID, Subject: subjects.RelativeSubject(e)}, nil
}
