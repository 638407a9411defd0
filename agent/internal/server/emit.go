package server

import (
	"net/http"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/eventlog/subjects"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// emitAPI records the events of "ganglion emit".
type emitAPI struct {
	host     string
	recorder *eventlog.Recorder
}

// postUserEvent records a user's event on this host, and returns when the event is on disk. It works without a leader.
func (a *emitAPI) postUserEvent(r *http.Request, body []byte) (any, error) {
	var req api.EmitRequest
	if err := Decode(body, &req); err != nil {
		return nil, err
	}
	if err := syntax.CheckName(req.Name); err != nil {
		return nil, api.Errorf(api.CodeInvalid, "emit %q: %v", clip.Text(req.Name), err)
	}

	e, err := a.recorder.Append(eventlog.New(eventlog.UserSubject(req.Name, a.host), events.UserEmitted{Name: req.Name, By: requesterOf(r)}))
	if err == nil {
		err = a.recorder.Sync()
	}
	if err != nil {
		return nil, api.Errorf(api.CodeInternal, "emit %s on host %s: %v", req.Name, a.host, err)
	}
	return api.Emitted{ID: e.ID, Subject: subjects.RelativeSubject(e)}, nil
}
