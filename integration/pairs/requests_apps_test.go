package pairs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/hcl"
)

// appRoute returns the route of an action on an app or a copy.
func appRoute(target, action string) string {
	if app, n, isCopy := strings.Cut(target, "/"); isCopy {
		return "POST /v1/apps/" + app + "/" + action + "?copy=" + n
	}
	return "POST /v1/apps/" + target + "/" + action
}

// flagIf returns a flag with a space before it, or nothing.
func flagIf(on bool, flag string) string {
	if on {
		return " " + flag
	}
	return ""
}

// errorOf returns a reason as an error, or nil.
func errorOf(why string) error {
	if why == "" {
		return nil
	}
	return errors.New(why)
}

// writeFile returns the path of a new file.
func (h *history) writeFile(name string, content []byte) string {
	path := filepath.Join(h.t.TempDir(), name)
	must(h.t, os.WriteFile(path, content, 0o600))
	return path
}

func (h *history) apply(s shape) error {
	if _, fails := h.failing[h.releaseOf(s)]; !fails {
		h.deploys = append(h.deploys, time.Now())
	}
	h.say("release %d of %s", h.versions[s.kind], s.kind)
	return h.applyShapes(h.applyRequest(h.declaration(s)), s)
}

// applyRequest has no command for values of secrets, which only a Compose file holds. It has no route for an image, which a
// client has to push.
func (h *history) applyRequest(d client.Declaration) request {
	body := api.ApplyRequest{Intents: d.Intents, Set: d.Set, Prune: d.Prune, PartVolumes: d.PartVolumes, Secrets: d.Secrets}
	r := request{
		line: "apply", noCommand: d.Secrets != nil, ending: atCommit,
		send:         func(ctx context.Context, c *client.Client) (waitFunc, error) { return waitOf(c.Apply(ctx, d)) },
		accept:       func(kinds []api.RiskKind) { d.Accept, body.Accept = kinds, kinds },
		takeKeptData: func() { d.KeptData = true },
	}
	if d.Secrets != nil && h.releases > 0 {
		r.risks = []api.RiskKind{api.RiskSecretChange}
	}
	if !r.noCommand {
		text, err := hcl.Print(d.Intents)
		must(h.t, err)
		r.file = h.writeFile("apps.hcl", text)
	}
	if !slices.ContainsFunc(d.Intents.Apps, func(a intent.App) bool { return a.Run.Image != "" }) {
		r.route, r.body = "POST /v1/apply", &body
	}
	return r
}

// rollbackRisks are those of going back behind a new value of a secret, or behind a new volume.
var rollbackRisks = []api.RiskKind{api.RiskSecretChange, api.RiskVolumeFiles}

func (h *history) rollBack(app string) error { return h.rollBackTo(app, "") }

func (h *history) rollBackTo(app, version string) error {
	h.deploys = append(h.deploys, time.Now())
	req := api.RollbackRequest{To: version}
	return h.do(request{
		line: "rollback " + app + flagIf(version != "", "--to "+version), route: appRoute(app, "rollback"), body: &req, ending: atCommit,
		risks: rollbackRisks, accept: func(kinds []api.RiskKind) { req.Accept = kinds },
		send: func(ctx context.Context, c *client.Client) (waitFunc, error) {
			return waitOf(c.Rollback(ctx, app, req))
		},
		isSo: func(s success) { h.checkRuns(s, running{target: app}) },
	}).err
}

func (h *history) restartLocally(host, app string, timeout time.Duration) error {
	return h.do(request{
		line: "restart --local " + app, route: "POST /v1/local/apps/" + app + "/restart", host: host, timeout: timeout,
		send: func(ctx context.Context, c *client.Client) (waitFunc, error) {
			return done(c.Local().Control(ctx, client.Restart, app))
		},
	}).err
}

func deleteRequest(app string) request {
	return request{
		line: "delete " + app + " --yes", route: "DELETE /v1/apps/" + app, ending: atCommit,
		send: func(ctx context.Context, c *client.Client) (waitFunc, error) { return waitOf(c.Delete(ctx, app)) },
	}
}

func (h *history) delete(s shape) (err error) {
	for _, app := range s.names() {
		p, r := permit{kind: noData, copy: app, at: time.Now()}, deleteRequest(app)
		r.isSo = func(s success) { h.ends = append(h.ends, ended{success: s, target: app}) }
		o := h.do(r)
		h.permit(p, o.err)
		err = cmp.Or(err, o.err)
	}
	return err
}

func (h *history) scale(app string, count int) error {
	if _, was := h.scaledUp[app]; count > 1 && !was {
		h.scaledUp[app] = time.Now()
	}
	return h.do(request{
		line: fmt.Sprint("scale ", app, " ", count), route: appRoute(app, "scale"), body: api.ScaleRequest{Count: count}, ending: atCommit,
		send: func(ctx context.Context, c *client.Client) (waitFunc, error) { return waitOf(c.Scale(ctx, app, count)) },
		isSo: func(s success) {
			if h.checkRuns(s, running{target: app}); count == 0 {
				h.ends = append(h.ends, ended{success: s, target: app})
			}
		},
	}).err
}

func (h *history) controlRequest(verb client.Verb, target string) request {
	return request{
		line: string(verb) + " " + target, route: appRoute(target, string(verb)), ending: atCommit,
		send: func(ctx context.Context, c *client.Client) (waitFunc, error) {
			return waitOf(c.Control(ctx, verb, target))
		},
		isSo: func(s success) {
			if verb != client.Start {
				h.ends = append(h.ends, ended{success: s, target: target, replaced: verb == client.Restart})
			}
			if verb != client.Stop {
				h.checkRuns(s, running{target: target, isNew: verb == client.Restart, anyRelease: true})
			}
		},
	}
}

func (h *history) control(verb client.Verb, target string) error {
	return h.do(h.controlRequest(verb, target)).err
}

func (h *history) stop(app string, timeout time.Duration) error {
	r := h.controlRequest(client.Stop, app)
	r.ending, r.timeout = whenDone, timeout
	return h.planned(cleanStop{app: app}, r)
}

// planned runs a request that stops copies, and records if it has seen their end.
func (h *history) planned(stop cleanStop, r request) error {
	o := h.do(r)
	if stop.at = time.Now(); o.err == nil && o.waited {
		h.stops = append(h.stops, stop)
	}
	return o.err
}

func (h *history) dismiss(app string) error {
	return h.do(request{
		line: "dismiss " + app, route: appRoute(app, "dismiss"),
		send: func(ctx context.Context, c *client.Client) (waitFunc, error) { return nil, c.Dismiss(ctx, app) },
	}).err
}

func (h *history) move(copy string, req api.MoveRequest) error {
	h.moves = append(h.moves, time.Now())
	p := permit{kind: noData, copy: copy, withGroup: true, at: time.Now()}
	err := h.do(request{
		line: "move " + copy + " " + req.Host + flagIf(req.Empty, "--empty --yes"), route: appRoute(copy, "move"), body: req, ending: atCommit,
		send: func(ctx context.Context, c *client.Client) (waitFunc, error) { return waitOf(c.Move(ctx, copy, req)) },
		isSo: func(s success) { h.checkArrived(s, copy, req.Host, !req.Empty) },
	}).err
	if req.Empty {
		h.permit(p, err)
	}
	return err
}

func (h *history) recover(copy string, req api.RecoverRequest) (api.RecoverResponse, error) {
	p := permit{kind: chosenData, copy: copy, withGroup: true, at: time.Now()}
	r := request{
		route: appRoute(copy, "recover"), body: req, ending: atCommit,
		send: func(ctx context.Context, c *client.Client) (waitFunc, error) {
			return waitOf(c.Recover(ctx, copy, req))
		},
		isSo: func(s success) {
			resp := decoded[api.RecoverResponse](s.answer)
			h.checkArrived(s, resp.Copy, resp.To, true)
		},
	}
	switch onHost := flagIf(req.Host != "", "--host "+req.Host); {
	case req.Backup != nil:
		r.line = "backup restore " + copy + onHost + flagIf(req.Backup.ID != "", "--id "+req.Backup.ID) + " --yes"
	case req.Kept != "":
		r.line = "volume restore " + copy + " " + req.Kept + onHost + " --yes"
	default:
		p.kind, r.line, r.noCommand = newestMirror, "move "+copy+" "+req.Host+" --from-mirror --yes", req.Host == ""
	}

	o := h.do(r)
	resp := decoded[api.RecoverResponse](o.answer)
	if resp.Copy != "" {
		p.copy, p.taken, p.oneWriter = resp.Copy, resp.Taken, !warnsOfTwoWriters(resp)
		if p.taken.After(time.Now()) { // kept data is dated by its files, and the kernel knows no virtual time
			p.taken = time.Time{}
		}
		h.say("    %s goes from %s to %s, with data of %s from %s", resp.Copy, resp.From, resp.To, h.clock(resp.Taken), cmp.Or(resp.Holder, target))
	}
	h.permit(p, o.err)
	return resp, o.err
}

func (h *history) backUp(app string, timeout time.Duration) error {
	return h.do(request{
		line: "backup now " + app, route: appRoute(app, "backup"), body: struct{}{}, timeout: timeout,
		send: func(ctx context.Context, c *client.Client) (waitFunc, error) { return waitOf(c.BackUp(ctx, app)) },
		poll: func(_ []byte, call httpFunc) (bool, error) {
			return pollBackups(call, app, func(_ string, b topology.BackupStatus) (bool, string) { return b.Pending, b.Why })
		},
		isSo: func(s success) {
			if h.manner.waits { // reading a backup is costly
				h.checkBackedUp(s, app)
			}
		},
	}).err
}

// pollBackups asks over HTTP whether some work on the backups of an app or a copy has ended.
func pollBackups(call httpFunc, target string, read func(copy string, b topology.BackupStatus) (pending bool, failure string)) (done bool, failed error) {
	var st topology.AppStatus
	if err := call("GET /v1/status?app="+appOf(target), nil, &st); err != nil {
		return false, err
	}
	for _, d := range st.Data {
		if d.Backup == nil || d.Backup.Retired || target != st.App && target != d.Copy {
			continue
		}
		pending, failure := read(d.Copy, *d.Backup)
		if pending {
			return false, nil
		}
		failed = errors.Join(failed, errorOf(failure))
	}
	return true, failed
}

func (h *history) deleteTarget() error {
	return h.do(request{
		line: "delete backup_target/" + target + " --yes", route: "DELETE /v1/backup-targets/" + target,
		send: func(ctx context.Context, c *client.Client) (waitFunc, error) {
			return nil, c.DeleteBackupTarget(ctx, target)
		},
	}).err
}

// copyFile has no route, because that takes frames.
func (h *history) copyFile(host, copy string, timeout time.Duration) error {
	const file = "doc.go"
	err := h.do(request{
		line: "cp " + file + " " + copy + ":data", host: host, timeout: timeout,
		send: func(ctx context.Context, c *client.Client) (waitFunc, error) {
			return nil, c.CopyTo(ctx, file, copy, "data", client.CopyOptions{})
		},
		isSo: func(s success) {
			if !slices.ContainsFunc(hosts, func(host string) bool { return len(h.glob(host, "*/*/volumes/data", file)) > 0 }) {
				h.t.Errorf("%s has succeeded at %s, and no volume has the file", s.line, h.clock(s.at))
			}
		},
	}).err
	if h.hadFault(diskLoss) || h.hadFault(diskRollback) { // a file ends the wait for missing data
		h.permit(permit{kind: anyData, copy: copy}, err)
	}
	return err
}

func (h *history) setSecret(name, value string, later bool) error {
	req := api.SetSecretRequest{Value: []byte(value), NoRollout: later}
	return h.do(request{
		line: "secret set " + name + " --yes" + flagIf(later, "--no-rollout"), input: value, route: "POST /v1/secrets/" + name, body: req, ending: atCommit,
		send: func(ctx context.Context, c *client.Client) (waitFunc, error) {
			return waitOf(c.SetSecret(ctx, name, req))
		},
		isSo: func(s success) {
			for app := range decoded[api.SetSecretResponse](s.answer).Versions {
				h.checkRuns(s, running{target: app, isNew: true, unlessStopped: true})
			}
		},
	}).err
}

func (h *history) rollOutSecret() error {
	return h.do(request{
		line: "secret rollout " + appToken, route: "POST /v1/secret-rollout", body: api.SecretRolloutRequest{Names: []string{appToken}}, timeout: 2 * time.Second,
		send: func(ctx context.Context, c *client.Client) (waitFunc, error) {
			return waitOf(c.RollOutSecrets(ctx, appToken))
		},
	}).err
}
