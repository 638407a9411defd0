package client

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/troubles/statustext"
)

// Recover replaces the data of a copy such as "db/0" and restarts it. The source is a mirror, a backup, or old data that a
// host has kept. The replaced data is set aside on its host, not deleted. An app with one copy needs no number. Do not
// call Wait on the result of a dry run.
//
// For a backup, Recover is PlanRecovery without questions, followed by Recovery.Begin.
func (c *Client) Recover(ctx context.Context, target string, req api.RecoverRequest) (*Change[api.RecoverResponse], error) {
	if req.Backup == nil || req.DryRun {
		return c.sendRecovery(ctx, target, req)
	}
	plan, err := c.PlanRecovery(ctx, target, req, RestoreQuestions{})
	if err != nil {
		return nil, err
	}
	for _, line := range plan.Planned.Doubt.Warnings() {
		c.notifyf(NoticeWarning, "%s", line)
	}
	return plan.Begin(ctx, 0)
}

func (c *Client) sendRecovery(ctx context.Context, target string, req api.RecoverRequest) (*Change[api.RecoverResponse], error) {
	app, query := splitTarget(target)
	resp, err := post[api.RecoverResponse](ctx, c, appPath(app, "recover"), query, req)
	return newChange(c, resp, err, recoveryCondition(target, resp))
}

func recoveryCondition(target string, resp api.RecoverResponse) waitCondition {
	app, _ := splitTarget(target)
	judge := func(_ context.Context, list []AppStatus) progressVerdict { return judgeRecovery(resp, list) }
	if resp.Live {
		judge = func(_ context.Context, list []AppStatus) progressVerdict {
			return judgeDumpLoad(resp, list, time.Now())
		}
	}
	// Apps that share a host are recovered together. Watch the app named in the response, which may differ from the
	// requested one.
	if len(resp.Group) > 0 {
		app, _ = splitTarget(resp.Copy)
	}
	return waitCondition{app: app, judge: judge, progressResetsTimeout: true, limit: waitLimit{timeout: 10 * time.Minute}}
}

// judgeDumpLoad checks whether a running copy has finished loading a database dump. The wait never times out while the
// load is running.
func judgeDumpLoad(r api.RecoverResponse, list []AppStatus, now time.Time) progressVerdict {
	if len(list) == 0 {
		return verdictForDeletedApp(r.Copy)
	}
	st := list[0]
	var load topology.LoadStatus
	if d := dataOfCopy(st, st.App+"/0"); d.Backup != nil {
		load = d.Backup.Load
	}
	switch {
	case load.Number < r.Revision && load.RunsIn != "":
		return progressVerdict{waitReason: load.RunsIn + " loads the dump", progressFingerprint: fmt.Sprint(now.UnixNano())}
	case load.Number < r.Revision:
		return failedVerdict(OutcomeFailed, st, "%s has stopped or was lost meanwhile, so the dump may be loaded in part", r.Copy)
	case load.Why != "":
		return failedVerdict(OutcomeFailed, st, "%s", load.Why)
	}
	return progressVerdict{done: true}
}

// judgeDataArrival checks whether a copy has its new data.
func judgeDataArrival(r api.RecoverResponse, list []AppStatus) progressVerdict {
	if len(list) == 0 {
		return verdictForDeletedApp(r.Copy)
	}
	st := list[0]
	for _, d := range st.Data {
		switch {
		case d.Copy != r.Copy:
		case d.Moving != nil && st.Group != nil:
			return progressVerdict{waitReason: statustext.Group(st.Group), progressFingerprint: fmt.Sprint(st.Group.Bytes, st.Group.Why)}
		case d.Moving != nil:
			return progressVerdict{waitReason: statustext.DescribeDataMove(d), progressFingerprint: fmt.Sprint(d.Moving.Bytes)}
		case d.Number < r.Revision:
			return failedVerdict(OutcomeFailed, st, "it keeps its data on %s: %s", d.Host, cmp.Or(d.Stayed, "somebody else has ended the recovery"))
		}
	}
	return progressVerdict{done: true}
}

// judgeRecovery checks whether a copy has received its recovered data and, if the copy is meant to run, whether it is ready.
func judgeRecovery(r api.RecoverResponse, list []AppStatus) progressVerdict {
	if v := judgeDataArrival(r, list); !v.done || len(list) == 0 {
		return v
	}
	st := list[0]
	for _, cp := range st.Copies {
		if cp.ID == r.Copy && st.Kind != intent.KindOnce && st.Kind != intent.KindSchedule && st.State != topology.AppStopped {
			v := progressVerdict{done: cp.Host == r.To && (cp.Ready || cp.State == topology.CopyStopped), waitReason: statustext.Copy(cp)}
			if r.Backup == nil || !r.Backup.Dump {
				return v
			}
			v.progressFingerprint = cp.Why // cp.Why shows how far the dump has been loaded
			switch d := dataOfCopy(st, r.Copy); {
			case d.Number > r.Revision && d.Stayed != "" && v.done:
				return failedVerdict(OutcomeFailed, st, "it runs on its former data again, after the failed move %s", d.Stayed)
			case cp.State == topology.CopyFailed && !d.Returns && (d.Stayed == "" || d.Number == r.Revision):
				return failedVerdict(OutcomeFailed, st, "%s", v.waitReason)
			}
			return v
		}
	}
	return progressVerdict{done: true}
}

// Kept lists the data that hosts keep and no copy uses.
func (c *Client) Kept(ctx context.Context) ([]topology.KeptData, error) {
	return get[[]topology.KeptData](ctx, c, "/v1/kept", nil)
}

// DeleteKept permanently deletes data that a host has kept although no copy uses it.
func (c *Client) DeleteKept(ctx context.Context, id string) error {
	return errorOnly(sendDelete[ignoredBody](ctx, c, "/v1/kept/"+url.PathEscape(id)))
}

// BackUp starts an unscheduled backup of each copy of an app, or of one copy such as "db/0".
func (c *Client) BackUp(ctx context.Context, target string) (*Change[api.BackupResponse], error) {
	app, query := splitTarget(target)
	resp, err := post[api.BackupResponse](ctx, c, appPath(app, "backup"), query, struct{}{})
	return newChange(c, resp, err, backupCondition(target))
}

func backupCondition(target string) waitCondition {
	app, _ := splitTarget(target)
	judge := func(_ context.Context, list []AppStatus) progressVerdict { return judgeBackup(target, list) }
	return waitCondition{app: app, judge: judge, progressResetsTimeout: true, limit: waitLimit{timeout: 10 * time.Minute}}
}

// judgeBackup checks whether the requested backups of an app or copy have ended.
func judgeBackup(target string, list []AppStatus) progressVerdict {
	if len(list) == 0 {
		return verdictForDeletedApp(target)
	}

	var waits, failures []string
	for _, d := range list[0].Data {
		switch {
		case d.Copy != target && list[0].App != target && (d.Backup == nil || d.Backup.Series == ""):
		case d.Backup == nil && list[0].Data[0].Backup != nil: // skip this copy: the backup of copy 0 covers the whole app
		case d.Backup == nil:
			return failedVerdict(OutcomeSuperseded, list[0], "%s no longer declares a backup", list[0].App)
		case d.Backup.Retired && d.Copy != target:
		case d.Backup.Pending:
			waits = append(waits, d.Copy+": "+pendingBackupText(d))
		case d.Backup.Why != "":
			failures = append(failures, "back up "+d.Copy+": "+d.Backup.Why)
		}
	}

	switch wait := strings.Join(waits, "; "); {
	case wait != "":
		return progressVerdict{waitReason: wait, progressFingerprint: wait}
	case len(failures) > 0:
		return failedVerdict(OutcomeFailed, list[0], "%s", strings.Join(failures, "; "))
	}
	return progressVerdict{done: true}
}

func pendingBackupText(d topology.CopyData) string {
	atHome := d.Mirror == nil || d.Backup.Host == d.Host && d.Mirror.Host != "" // whether the backup is taken on the copy's own host, not from a remote mirror
	if b := d.Backup; b.Total > 0 || atHome {
		return statustext.Backup(*b, time.Now())
	}
	for _, h := range d.Mirror.Holders {
		if h.Host == d.Backup.Host && h.Total > 0 {
			return "its first mirror has " + statustext.Progress(h.Done, h.Total)
		}
	}
	return cmp.Or(d.Mirror.Why, "its mirror is brought up to date")
}
