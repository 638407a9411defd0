package client

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/troubles/statustext"
)

// Move moves a copy such as "db/0", with its data, to another host. An app with one copy needs
// no number.
func (c *Client) Move(ctx context.Context, target string, req api.MoveRequest) (*Change[api.MoveResponse], error) {
	app, query := splitTarget(target)
	resp, err := post[api.MoveResponse](ctx, c, appPath(app, "move"), query, req)
	return newChange(c, resp, err, moveCondition(target, resp))
}

func moveCondition(target string, resp api.MoveResponse) waitCondition {
	app, _ := splitTarget(target)
	judge := func(_ context.Context, list []AppStatus) progressVerdict { return judgeMove(resp, list) }
	return waitCondition{app: app, judge: judge, progressResetsTimeout: true, limit: waitLimit{timeout: 10 * time.Minute}}
}

// judgeMove checks the progress of a move. A stateless copy may be replaced by one with a different number. In that case the
// move is done once the original is gone and the target host has a ready copy.
func judgeMove(m api.MoveResponse, list []AppStatus) progressVerdict {
	if len(list) == 0 {
		return failedVerdict(OutcomeSuperseded, AppStatus{}, "its app was deleted meanwhile")
	}
	if failed := list[0].FailedMove; failed != nil && failed.Host == m.To && failed.Index > m.Revision {
		return judgeReturn(m, list[0])
	}
	if g := list[0].Group; g != nil {
		return judgeGroupMove(m, list[0])
	}

	var original, onTarget *CopyStatus
	for i, cp := range list[0].Copies {
		if cp.ID == m.Copy {
			original = &list[0].Copies[i]
		}
		if cp.Host == m.To && (cp.Ready || cp.Done) && cp.Role == "" {
			onTarget = &list[0].Copies[i]
		}
	}

	for _, d := range list[0].Data {
		if d.Copy != m.Copy {
			continue
		}
		if d.Moving != nil {
			return progressVerdict{waitReason: statustext.DescribeDataMove(d), progressFingerprint: fmt.Sprint(d.Moving.Bytes, d.Moving.Stopped)}
		}
		if d.Host != m.To {
			return failedVerdict(OutcomeFailed, list[0], "it stays on %s: %s", d.Host, cmp.Or(d.Stayed, "the move was ended by somebody else"))
		}
	}

	switch {
	case original != nil && original.Host == m.To:
		return progressVerdict{done: original.Ready || original.GaveUp || original.State == topology.CopyStopped, waitReason: statustext.Copy(*original), result: Result{Moved: m.Copy}}
	case original == nil && onTarget != nil:
		return progressVerdict{done: true, result: Result{Moved: onTarget.ID}}
	case original != nil:
		return progressVerdict{waitReason: statustext.Copy(*original)}
	}
	return progressVerdict{waitReason: statustext.NotSteady(list[0])}
}

// judgeReturn checks a move whose copy has failed to start. It ends as failed once the copy has gone back, as far as it can.
func judgeReturn(m api.MoveResponse, st AppStatus) progressVerdict {
	cause := textfile.OneLine(st.FailedMove.Why)
	moving := st.Group != nil && st.Group.To != "" || slices.ContainsFunc(st.Data, func(d topology.CopyData) bool { return d.Moving != nil })
	i := slices.IndexFunc(st.Copies, func(cp CopyStatus) bool { return cp.ID == m.Copy })
	switch {
	case i < 0 && !moving:
		return failedVerdict(OutcomeFailed, st, "%s", cause)
	case moving, st.Copies[i].Returning:
	case st.Copies[i].Host == m.To:
		return failedVerdict(OutcomeFailed, st, "%s; it could not return to %s", cause, m.From)
	case st.Copies[i].Ready:
		return failedVerdict(OutcomeFailed, st, "%s; it runs on %s", cause, st.Copies[i].Host)
	case troubles.Stuck(st.Copies[i]) || st.Copies[i].State == topology.CopyStopped:
		return failedVerdict(OutcomeFailed, st, "%s; it is back on %s, and not ready", cause, st.Copies[i].Host)
	}
	return progressVerdict{waitReason: "it returns to " + m.From + ": " + cause}
}

// judgeGroupMove checks the progress of moving several apps that must share a host. The move is complete once all their
// copies have started on the target host, and the requested copy is ready.
func judgeGroupMove(m api.MoveResponse, st AppStatus) progressVerdict {
	g := st.Group
	switch {
	case g.To != "":
		return progressVerdict{waitReason: statustext.Group(g), progressFingerprint: fmt.Sprint(g.Bytes, g.Why)}
	case g.Host != m.To:
		return failedVerdict(OutcomeFailed, st, "its group stays on %s: %s", g.Host, cmp.Or(g.Why, "the move was ended by somebody else"))
	case g.Starting != "":
		return progressVerdict{waitReason: g.Starting + " starts on " + m.To}
	}
	for _, cp := range st.Copies {
		if cp.ID == m.Copy && st.Kind != intent.KindOnce && st.Kind != intent.KindSchedule &&
			st.State != topology.AppStopped && !cp.Ready && !cp.GaveUp && cp.State != topology.CopyStopped {
			return progressVerdict{waitReason: statustext.Copy(cp)}
		}
	}
	return progressVerdict{done: true, result: Result{Moved: m.Copy}}
}
