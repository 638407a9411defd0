package pairs

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

func (h *history) drain(host string, req api.DrainRequest, timeout time.Duration) error {
	h.moves = append(h.moves, time.Now())
	return h.planned(cleanStop{host: host}, request{
		line:  "drain " + host + flagIf(req.Stop, "--yes") + flagIf(req.MoveData, "--move-data"),
		route: "POST /v1/hosts/" + host + "/drain", body: req, timeout: timeout,
		send: func(ctx context.Context, c *client.Client) (waitFunc, error) { return waitOf(c.Drain(ctx, host, req)) },
		isSo: func(s success) { h.ends = append(h.ends, ended{success: s, host: host}) },
	})
}

func (h *history) undrain(host string) error {
	return h.do(request{
		line: "undrain " + host, route: "POST /v1/hosts/" + host + "/undrain",
		send: func(ctx context.Context, c *client.Client) (waitFunc, error) { return nil, c.Undrain(ctx, host) },
	}).err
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
func (h *history) remove(host string, force bool, timeout time.Duration) error {
	if h.members() < len(hosts) {
		return errNoAgent
	}
	h.moves = append(h.moves, time.Now())
	h.inject(&fault{kind: removal, host: host, forced: force})
	route, req := "POST /v1/hosts/"+host+"/remove", api.RemoveRequest{Force: force}
	return h.do(request{
		line: "remove " + host + " --yes" + flagIf(force, "--force"), route: route, body: req, timeout: timeout,
		send: func(ctx context.Context, c *client.Client) (waitFunc, error) {
			return done(c.RemoveHost(ctx, host, req, time.Hour))
		},
		poll: func(answer []byte, call httpFunc) (bool, error) {
			if decoded[api.Removal](answer).Done {
				return true, nil
			}
			return false, call(route, req, nil)
		},
		isSo: func(s success) { h.ends = append(h.ends, ended{success: s, host: host}) },
	}).err
}

func (h *history) leave(host string, timeout time.Duration) error {
	h.inject(&fault{kind: departure, host: host})
	return h.do(request{
		line: "leave --yes", route: "POST /v1/leave", host: host, timeout: timeout,
		send: func(ctx context.Context, c *client.Client) (waitFunc, error) { return nil, c.Leave(ctx) },
		isSo: func(s success) { h.ends = append(h.ends, ended{success: s, host: host}) },
	}).err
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
		created := h.do(request{
			line: "token create", route: "POST /v1/tokens", host: seed,
			send: func(ctx context.Context, c *client.Client) (waitFunc, error) {
				return done(c.CreateToken(ctx, api.TokenRequest{}))
			},
		})
		if created.err != nil {
			continue
		}
		req := api.JoinRequest{Seeds: []string{h.world.addr(seed)}, Token: decoded[struct{ Token string }](created.answer).Token}
		h.do(request{
			line: "join " + req.Seeds[0] + " --token " + req.Token, route: "POST /v1/join", body: req, host: host,
			send: func(ctx context.Context, c *client.Client) (waitFunc, error) { return done(c.Join(ctx, req)) },
		})
	}
}

func (h *history) reboot(host string) error {
	h.moves = append(h.moves, time.Now())
	h.inject(&fault{kind: reboot, host: host})
	req := api.MaintenanceRequest{Step: topology.StepReboot, Hosts: []string{host}}
	return h.do(request{
		line: "reboot " + host + " --yes", route: "POST /v1/maintenance", body: req, ending: alwaysSoon,
		send: func(ctx context.Context, c *client.Client) (waitFunc, error) { return done(c.Maintain(ctx, req)) },
	}).err
}

func (h *history) cancelReboot() error {
	return h.do(request{
		line: "reboot --cancel", route: "POST /v1/maintenance/cancel",
		send: func(ctx context.Context, c *client.Client) (waitFunc, error) { return done(c.CancelMaintenance(ctx)) },
	}).err
}

func (h *history) freeze() error {
	return h.do(request{
		line: "freeze", route: "POST /v1/freeze", body: api.FreezeRequest{},
		send: func(ctx context.Context, c *client.Client) (waitFunc, error) {
			return done(c.Freeze(ctx, api.FreezeRequest{}))
		},
	}).err
}

func (h *history) thaw() error {
	return h.do(request{
		line: "thaw", route: "POST /v1/thaw", body: api.ThawRequest{},
		send: func(ctx context.Context, c *client.Client) (waitFunc, error) {
			return done(c.Thaw(ctx, api.ThawRequest{}))
		},
	}).err
}

func (h *history) rotateKey() error {
	return h.do(request{
		line: "keys rotate", route: "POST /v1/keys/rotate", ending: alwaysSoon,
		send: func(ctx context.Context, c *client.Client) (waitFunc, error) { return done(c.RotateKey(ctx)) },
	}).err
}

func (h *history) rebalance() error {
	req := api.MeshSettings{Rebalance: "on"}
	return h.do(request{
		line: "mesh set rebalance=on", route: "POST /v1/mesh", body: req,
		send: func(ctx context.Context, c *client.Client) (waitFunc, error) { return done(c.SetMesh(ctx, req)) },
	}).err
}

func (h *history) saveSnapshot() error {
	return h.at(h.entry(), time.Minute, func(ctx context.Context, c *client.Client) error {
		saved, err := c.Snapshot(ctx)
		if h.say("snapshot save: %v", err); err == nil {
			h.snapshot = saved.Data
		}
		return err
	})
}

// restoreSnapshot restores the declarations of the mesh. Its plan names the apps that go or come back. It has no route, because
// a client has to read the file.
func (h *history) restoreSnapshot() error {
	err := h.at(h.entry(), time.Minute, func(ctx context.Context, c *client.Client) error {
		plan, err := c.Restore(ctx, bytes.NewReader(h.snapshot), client.RestoreOptions{Check: true})
		for _, change := range plan.Changes {
			if change.Kind == intent.ChangeApp && change.Op != intent.OpChange && change.Name != rival {
				h.permit(permit{kind: anyData, copy: change.Name}, nil)
			}
		}
		return err
	})
	if err != nil {
		return err
	}
	return h.do(request{
		line: "snapshot restore --yes", file: h.writeFile("mesh.snap", h.snapshot),
		send: func(ctx context.Context, c *client.Client) (waitFunc, error) {
			return done(c.Restore(ctx, bytes.NewReader(h.snapshot), client.RestoreOptions{}))
		},
	}).err
}

// recoverQuorum gives up the hosts that are off. The mesh refuses that while it has a leader. It has no command, because that
// tries ssh first.
func (h *history) recoverQuorum() error {
	var req api.QuorumRequest
	for _, f := range h.openFaults() {
		if f.kind == powerLoss {
			req.Lost = append(req.Lost, f.host)
		}
	}
	return h.do(request{
		line: fmt.Sprint("recover --lost ", req.Lost), noCommand: true, route: "POST /v1/recover", body: req,
		send: func(ctx context.Context, c *client.Client) (waitFunc, error) { return done(c.RecoverQuorum(ctx, req)) },
	}).err
}
