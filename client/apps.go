package client

import (
	"context"
	"net/http"
	"net/url"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
	"github.com/ganglion-mesh/ganglion/internal/troubles/statustext"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// Apps returns the status of all apps.
func (c *Client) Apps(ctx context.Context) ([]AppStatus, error) {
	list, _, err := c.StatusAfter(ctx, "", "")
	return list, err
}

// Status returns the status of an app. If there is no such app, it returns an error with the code api.CodeNotFound.
func (c *Client) Status(ctx context.Context, app string) (AppStatus, error) {
	if err := syntax.CheckName(app); err != nil {
		return AppStatus{}, api.Invalidf("status: %w", err)
	}
	list, _, err := c.StatusAfter(ctx, app, "")
	if err != nil {
		return AppStatus{}, err
	}
	return list[0], nil
}

// StatusAfter long-polls the status of one app, or of all apps if the name is empty. Given the cursor from a previous call,
// it waits until something may have changed. With an empty cursor it returns at once. Use Watch to follow changes
// continuously.
func (c *Client) StatusAfter(ctx context.Context, app, after string) (list []AppStatus, cursor string, err error) {
	list, head, err := c.fetchStatus(ctx, queryOf("app", app, "after", after))
	return list, head.Get(wire.HeaderCursor), err
}

func (c *Client) fetchStatus(ctx context.Context, query url.Values) (list []AppStatus, head http.Header, err error) {
	if !query.Has("app") {
		list, head, err = getWithHeader[[]AppStatus](ctx, c, "/v1/status", query)
	} else {
		list = make([]AppStatus, 1)
		list[0], head, err = getWithHeader[AppStatus](ctx, c, "/v1/status", query)
	}
	if err != nil {
		return nil, nil, err
	}
	return list, head, nil
}

// Endpoints lists the addresses of an app's ready copies. If the last argument is true, it also tests each TCP port by
// having another host connect to it once.
func (c *Client) Endpoints(ctx context.Context, app string, try bool) ([]api.Endpoint, error) {
	return get[[]api.Endpoint](ctx, c, "/v1/endpoints/"+url.PathEscape(app), queryOf("try", flagText(try)))
}

// History lists the versions of an app, the newest first.
func (c *Client) History(ctx context.Context, app string) ([]api.AppVersion, error) {
	return get[[]api.AppVersion](ctx, c, appPath(app, "history"), nil)
}

// Selection says which declarations Client.Declared returns. The zero value selects all.
type Selection struct {
	Name    string // an app, reflex/NAME, sense/NAME or backup_target/NAME
	Version string // a version of the app in Name; empty: the current one
	Set     string
}

// Declared returns the stored specs of the apps and other objects that match the selection, in a form that Apply accepts.
func (c *Client) Declared(ctx context.Context, which Selection) (intent.Intents, error) {
	return get[intent.Intents](ctx, c, "/v1/intents", which.toQuery())
}

func (s Selection) toQuery() url.Values {
	return queryOf("name", s.Name, "version", s.Version, "set", s.Set)
}

// Scale changes the count of an app.
func (c *Client) Scale(ctx context.Context, app string, count int) (*Change[api.ApplyResponse], error) {
	resp, err := postOnce[api.ApplyResponse](ctx, c, appPath(app, "scale"), api.ScaleRequest{Count: count})
	return newChange(c, resp, err, rolloutCondition(resp.Versions, 2*time.Minute))
}

// Rollback returns an app to a version from its history. An empty req.To means the last one that rolled out successfully.
// Waiting for the change succeeds if some copies cannot be scheduled, and others run. The rollback is refused if it has a risk that
// req does not accept, such as an app that would lose access to files of its volumes. RisksOf returns the risks of that error.
func (c *Client) Rollback(ctx context.Context, app string, req api.RollbackRequest) (*Change[api.RollbackResponse], error) {
	resp, err := sendAccepting(req.Accept, func(accept []api.RiskKind) (api.RollbackResponse, error) {
		req.Accept = accept
		return postOnce[api.RollbackResponse](ctx, c, appPath(app, "rollback"), req)
	})
	c.warnOfPartedVolumes(resp.Parted)
	return newChange(c, resp, err, rollbackCondition(resp))
}

func rollbackCondition(resp api.RollbackResponse) waitCondition {
	g := rolloutCondition(resp.Versions, 2*time.Minute)
	g.judge = func(_ context.Context, list []AppStatus) progressVerdict {
		return judgeRollout(resp.Versions, list).toleratingUnplacedCopies(resp.Versions, list)
	}
	return g
}

const deleteTimeout = 5 * time.Minute

// Delete removes an app. Its hosts keep its data for 7 days. Wait ends when all its copies have
// ended. If a lost host may still run one, the outcome is OutcomeUnknown.
func (c *Client) Delete(ctx context.Context, app string) (*Change[api.ApplyResponse], error) {
	resp, err := sendDelete[api.ApplyResponse](ctx, c, "/v1/apps/"+url.PathEscape(app))
	return newChange(c, resp, err, deletionCondition(app))
}

func deletionCondition(app string) waitCondition {
	judge := func(_ context.Context, list []AppStatus) progressVerdict { return judgeDeletion(list) }
	return waitCondition{app: app, source: withLostDeleted, judge: judge, limit: waitLimit{timeout: deleteTimeout}}
}

// judgeDeletion judges the deleted apps that the leader still lists. It lists one until the hosts have dropped its copies.
func judgeDeletion(deleted []AppStatus) progressVerdict {
	var lost AppStatus
	for _, st := range deleted {
		if len(st.Copies) > 0 {
			return progressVerdict{waitReason: statustext.Copy(st.Copies[0])}
		} else if len(st.Orphans) == 0 {
			return progressVerdict{waitReason: st.App + " is still there"}
		}
		lost.App, lost.Orphans = st.App, append(lost.Orphans, st.Orphans...)
	}
	return judgeStop(lost, "")
}
