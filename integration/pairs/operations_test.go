package pairs

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// operations are the commands of users. Most return at their commit, so the next step overlaps their work.
var operations = append([]step{
	{3, []string{"POST /v1/apply", "PUT /v1/artifacts/{digest}"}, func(h *history, on subject) { h.update(on.shape, false) }},
	{5, []string{"DELETE /v1/apps/{app}"}, func(h *history, on subject) {
		if h.delete(on.shape); on.rng.IntN(4) > 0 {
			h.wait(on.patience())
			h.preferred = on.anyHost()
			h.apply(on.shape)
		}
	}},
	{1, []string{"POST /v1/apps/{app}/rollback"}, func(h *history, on subject) { h.rollBack(on.app()) }},
	{2, []string{"POST /v1/apps/{app}/scale"}, func(h *history, on subject) {
		count := on.rng.IntN(3)
		if on.kind == cache { // a smaller count may end any of its copies, and the judge expects copy 0
			count = min(count, 1)
		}
		h.scale(on.app(), count)
	}},
	{5, []string{"POST /v1/apps/{app}/{verb}"}, func(h *history, on subject) {
		if verb := pick(on.rng, []client.Verb{client.Stop, client.Stop, client.Start, client.Restart}); verb == client.Stop {
			h.stop(on.app(), on.patience())
		} else {
			h.control(verb, on.app())
		}
	}},
	{1, []string{"POST /v1/local/apps/{app}/{verb}"}, func(h *history, on subject) { h.restartLocally(on.host, on.app(), on.patience()) }},
	{12, []string{"POST /v1/apps/{app}/move"}, func(h *history, on subject) { h.move(on.copy, api.MoveRequest{Host: h.targetFor(on)}) }},
	{1, nil, func(h *history, on subject) { h.move(on.copy, api.MoveRequest{Host: on.anyHost(), Empty: true}) }},
	{4, []string{"POST /v1/apps/{app}/recover"}, func(h *history, on subject) { h.recover(on.copy, api.RecoverRequest{Host: on.anyHost()}) }},
	{4, nil, func(h *history, on subject) {
		h.recover(on.copy, api.RecoverRequest{Host: pick(on.rng, []string{"", on.anyHost()}), Backup: &api.BackupChoice{}})
	}},
	{2, nil, func(h *history, _ subject) { h.followRemedies() }},
	{2, nil, func(h *history, _ subject) { h.followFirstTrouble() }},
	{1, []string{"POST /v1/apps/{app}/verify"}, func(h *history, on subject) { h.prove(on.app()) }},
	{1, []string{"POST /v1/apps/{app}/backup"}, func(h *history, on subject) { h.backUp(on.app(), on.patience()) }},
	{1, []string{"POST /v1/backup-targets/{name}/check", "DELETE /v1/backup-targets/{name}"}, func(h *history, on subject) {
		if on.coin() {
			h.command("delete backup_target/"+target, func(ctx context.Context, c *client.Client) error { return c.DeleteBackupTarget(ctx, target) })
		} else {
			h.checkTarget()
		}
	}},
	{1, []string{"POST /v1/cp/{app}"}, func(h *history, on subject) {
		h.commandAt(h.entry(), on.patience(), "cp doc.go "+on.copy+":data", func(ctx context.Context, c *client.Client) error {
			err := c.CopyTo(ctx, "doc.go", on.copy, "data", client.CopyOptions{})
			if h.hadFault(diskLoss) || h.hadFault(diskRollback) { // a file ends the wait for missing data
				h.permit(permit{kind: anyData, copy: on.copy}, err)
			}
			return err
		})
	}},
	{3, []string{"POST /v1/hosts/{host}/drain", "POST /v1/hosts/{host}/undrain"}, func(h *history, on subject) {
		if h.drain(on.host, api.DrainRequest{Stop: on.coin(), MoveData: on.coin()}, on.patience()); on.coin() {
			h.undrain(on.host)
		}
	}},
	{2, []string{"POST /v1/hosts/{host}/remove"}, func(h *history, on subject) {
		h.remove(on.host, h.world.agent(on.host) == nil, on.patience())
	}},
	{1, []string{"POST /v1/leave"}, func(h *history, on subject) {
		if h.members() == len(hosts) {
			h.inject(&fault{kind: departure, host: on.host})
			h.commandAt(on.host, on.patience(), "leave", func(ctx context.Context, c *client.Client) error { return c.Leave(ctx) })
		}
	}},
	{2, []string{"POST /v1/join", "POST /v1/tokens"}, func(h *history, _ subject) { h.rejoin() }},
	{2, []string{"POST /v1/maintenance", "POST /v1/maintenance/cancel"}, func(h *history, on subject) {
		if h.reboot(on.host); on.rng.IntN(4) == 0 {
			h.wait(on.patience())
			h.cancelReboot()
		}
	}},
	{1, []string{"POST /v1/freeze", "POST /v1/thaw"}, func(h *history, on subject) {
		if on.coin() {
			h.command("freeze", func(ctx context.Context, c *client.Client) error { return errOf(c.Freeze(ctx, api.FreezeRequest{})) })
		} else {
			h.thaw()
		}
	}},
	{1, []string{"POST /v1/secrets/{name}", "POST /v1/secret-rollout"}, func(h *history, on subject) {
		h.setSecret(appToken, fmt.Sprint("value ", on.rng.Uint64()), on.coin())
		h.command("secret rollout", func(ctx context.Context, c *client.Client) error { return errOf(c.RollOutSecrets(ctx, appToken)) })
	}},
	{1, []string{"POST /v1/keys/rotate", "POST /v1/mesh"}, func(h *history, on subject) {
		if on.coin() {
			h.command("keys rotate", func(ctx context.Context, c *client.Client) error { return errOf(c.RotateKey(ctx)) })
			return
		}
		h.command("mesh set rebalance on", func(ctx context.Context, c *client.Client) error {
			return errOf(c.SetMesh(ctx, api.MeshSettings{Rebalance: "on"}))
		})
	}},
	{2, []string{"POST /v1/restore"}, func(h *history, on subject) {
		if h.restoreSnapshot(); on.coin() {
			h.saveSnapshot()
		}
	}},
	{2, []string{"POST /v1/recover"}, func(h *history, _ subject) { h.recoverQuorum() }},
}, keptOperations...)

// patience draws the time after which a user interrupts a command.
func (s subject) patience() time.Duration {
	return pick(s.rng, []time.Duration{5 * time.Millisecond, 100 * time.Millisecond, 2 * time.Second, 40 * time.Second, 40 * time.Second})
}

func (h *history) apply(s shape) error {
	if _, fails := h.failing[h.releaseOf(s)]; !fails {
		h.deploys = append(h.deploys, time.Now())
	}
	return h.command("apply "+string(s.kind), func(ctx context.Context, c *client.Client) error { return errOf(c.Apply(ctx, h.declaration(s))) })
}

func (h *history) rollBack(app string) error {
	h.deploys = append(h.deploys, time.Now())
	return h.command("rollback "+app, func(ctx context.Context, c *client.Client) error {
		return errOf(c.Rollback(ctx, app, api.RollbackRequest{}))
	})
}

func (h *history) restartLocally(host, app string, patience time.Duration) error {
	return h.commandAt(host, patience, "restart --local "+app, func(ctx context.Context, c *client.Client) error {
		return errOf(c.Local().Control(ctx, client.Restart, app))
	})
}

func (h *history) delete(s shape) {
	for _, app := range s.names() {
		p := permit{kind: noData, copy: app, at: time.Now()}
		h.permit(p, h.command("delete "+app, func(ctx context.Context, c *client.Client) error { return errOf(c.Delete(ctx, app)) }))
	}
}

func (h *history) scale(app string, count int) error {
	if _, was := h.scaledUp[app]; count > 1 && !was {
		h.scaledUp[app] = time.Now()
	}
	return h.command(fmt.Sprint("scale ", app, " ", count), func(ctx context.Context, c *client.Client) error { return errOf(c.Scale(ctx, app, count)) })
}

func (h *history) control(verb client.Verb, app string) error {
	return h.command(string(verb)+" "+app, func(ctx context.Context, c *client.Client) error { return errOf(c.Control(ctx, verb, app)) })
}

// waited waits for a change.
func waited[R any](ctx context.Context, change *client.Change[R], err error) error {
	if err != nil {
		return err
	}
	return errOf(change.Wait(ctx, 0))
}

func (h *history) stop(app string, patience time.Duration) error {
	return h.planned(cleanStop{app: app}, patience, "stop "+app, func(ctx context.Context, c *client.Client) error {
		change, err := c.Control(ctx, client.Stop, app)
		return waited(ctx, change, err)
	})
}

func (h *history) drain(host string, req api.DrainRequest, patience time.Duration) error {
	h.moves = append(h.moves, time.Now())
	return h.planned(cleanStop{host: host}, patience, fmt.Sprintf("drain %s %+v", host, req), func(ctx context.Context, c *client.Client) error {
		change, err := c.Drain(ctx, host, req)
		return waited(ctx, change, err)
	})
}

// planned runs a command that stops copies, and records if it has succeeded.
func (h *history) planned(stop cleanStop, patience time.Duration, line string, f call) error {
	err := h.commandAt(h.entry(), patience, line, f)
	if stop.at = time.Now(); err == nil {
		h.stops = append(h.stops, stop)
	}
	return err
}

func (h *history) undrain(host string) error {
	return h.command("undrain "+host, func(ctx context.Context, c *client.Client) error { return c.Undrain(ctx, host) })
}

func (h *history) move(copy string, req api.MoveRequest) error {
	h.moves = append(h.moves, time.Now())
	p := permit{kind: noData, copy: copy, withGroup: true, at: time.Now()}
	err := h.command(fmt.Sprintf("move %s %+v", copy, req), func(ctx context.Context, c *client.Client) error { return errOf(c.Move(ctx, copy, req)) })
	if req.Empty {
		h.permit(p, err)
	}
	return err
}

func (h *history) recover(copy string, req api.RecoverRequest) (resp api.RecoverResponse, err error) {
	p, line := permit{kind: newestMirror, copy: copy, withGroup: true, at: time.Now()}, "move "+copy+" "+req.Host+" --from-mirror"
	if req != (api.RecoverRequest{Host: req.Host}) {
		p.kind, line = chosenData, "restore "+copy+" "+req.Host
	}
	err = h.command(line, func(ctx context.Context, c *client.Client) error {
		change, err := c.Recover(ctx, copy, req)
		if err == nil {
			resp = change.Response
			p.copy, p.taken, p.oneWriter = resp.Copy, resp.Taken, !warnsOfTwoWriters(resp)
			if p.taken.After(time.Now()) { // kept data is dated by its files, and the kernel knows no virtual time
				p.taken = time.Time{}
			}
			h.say("    %s goes from %s to %s, with data of %s from %s", resp.Copy, resp.From, resp.To, h.clock(resp.Taken), cmp.Or(resp.Holder, target))
		}
		return err
	})
	h.permit(p, err)
	return resp, err
}

func (h *history) backUp(app string, patience time.Duration) error {
	return h.commandAt(h.entry(), patience, "backup now "+app, func(ctx context.Context, c *client.Client) error {
		change, err := c.BackUp(ctx, app)
		return waited(ctx, change, err)
	})
}

// roster returns the hosts of the mesh.
func (h *history) roster() (list []api.Host, err error) {
	err = h.at(h.entry(), 2*time.Second, func(ctx context.Context, c *client.Client) (err error) {
		list, err = c.Hosts(ctx)
		return err
	})
	return list, err
}

func (h *history) members() int { list, _ := h.roster(); return len(list) }

// remove removes a host, if all are in the mesh.
func (h *history) remove(host string, force bool, patience time.Duration) error {
	if h.members() < len(hosts) {
		return errNoAgent
	}
	h.moves = append(h.moves, time.Now())
	h.inject(&fault{kind: removal, host: host, forced: force})
	return h.commandAt(h.entry(), patience, fmt.Sprintf("remove %s --force=%t", host, force), func(ctx context.Context, c *client.Client) error {
		return errOf(c.RemoveHost(ctx, host, api.RemoveRequest{Force: force}, time.Hour))
	})
}

// rejoin joins the hosts that are sound and have forgotten the mesh.
func (h *history) rejoin() {
	for _, host := range hosts {
		if slices.ContainsFunc(h.openFaults(), func(f *fault) bool { return f.host == host }) {
			continue
		}
		h.world.start(host)
		err := h.at(host, time.Second, func(ctx context.Context, c *client.Client) error { return errOf(c.Local().Hosts(ctx)) })
		if err == nil || api.CodeOf(err) != api.CodeNoMesh {
			continue
		}
		seed := h.entry()
		h.commandAt(seed, time.Minute, "token create", func(ctx context.Context, c *client.Client) error {
			token, err := c.CreateToken(ctx, api.TokenRequest{})
			if err == nil {
				h.commandAt(host, time.Minute, "join "+seed, func(ctx context.Context, c *client.Client) error {
					return errOf(c.Join(ctx, api.JoinRequest{Seeds: []string{h.world.addr(seed)}, Token: token.Token}))
				})
			}
			return err
		})
	}
}

func (h *history) reboot(host string) error {
	h.moves = append(h.moves, time.Now())
	h.inject(&fault{kind: reboot, host: host})
	return h.command("reboot "+host, func(ctx context.Context, c *client.Client) error {
		return errOf(c.Maintain(ctx, api.MaintenanceRequest{Step: topology.StepReboot, Hosts: []string{host}}))
	})
}

func (h *history) cancelReboot() error {
	return h.command("reboot --cancel", func(ctx context.Context, c *client.Client) error { return errOf(c.CancelMaintenance(ctx)) })
}

func (h *history) dismiss(app string) error {
	return h.command("dismiss "+app, func(ctx context.Context, c *client.Client) error { return c.Dismiss(ctx, app) })
}

func (h *history) thaw() error {
	return h.command("thaw", func(ctx context.Context, c *client.Client) error { return errOf(c.Thaw(ctx, api.ThawRequest{})) })
}

func (h *history) setSecret(name, value string, later bool) error {
	return h.command("secret set "+name, func(ctx context.Context, c *client.Client) error {
		return errOf(c.SetSecret(ctx, name, api.SetSecretRequest{Value: []byte(value), NoRollout: later}))
	})
}

func (h *history) saveSnapshot() error {
	return h.command("snapshot save", func(ctx context.Context, c *client.Client) error {
		saved, err := c.Snapshot(ctx)
		if err == nil {
			h.snapshot = saved.Data
		}
		return err
	})
}

// restoreSnapshot restores the declarations of the mesh. Its plan names the apps that go or come back.
func (h *history) restoreSnapshot() error {
	return h.command("snapshot restore", func(ctx context.Context, c *client.Client) error {
		plan, err := c.Restore(ctx, bytes.NewReader(h.snapshot), client.RestoreOptions{Check: true})
		if err != nil {
			return err
		}
		for _, change := range plan.Changes {
			if change.Kind == intent.ChangeApp && change.Op != intent.OpChange {
				h.permit(permit{kind: anyData, copy: change.Name}, nil)
			}
		}
		return errOf(c.Restore(ctx, bytes.NewReader(h.snapshot), client.RestoreOptions{}))
	})
}

// recoverQuorum gives up the hosts that are off. The mesh refuses that while it has a leader.
func (h *history) recoverQuorum() error {
	var lost []string
	for _, f := range h.openFaults() {
		if f.kind == powerLoss {
			lost = append(lost, f.host)
		}
	}
	return h.command(fmt.Sprint("recover --lost ", lost), func(ctx context.Context, c *client.Client) error {
		return errOf(c.RecoverQuorum(ctx, api.QuorumRequest{Lost: lost}))
	})
}
