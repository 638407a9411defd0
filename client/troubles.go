package client

import (
	"context"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// Trouble is something wrong that the mesh has detected. docs/troubles.md lists the kinds.
type Trouble = api.Trouble

// Troubles returns the troubles of the mesh, the worst first. Each cause is listed once, with its effects. If
// apps are named, it returns only their troubles, each with its cause.
//
// A missing leader is returned as a trouble, not as an error. Notices about recent restarts and boots are left out.
func (c *Client) Troubles(ctx context.Context, apps ...string) ([]Trouble, error) {
	var in troubles.Input
	var err error
	reads := c.Stale()
	if in.Apps, _, err = reads.Apps(ctx, ""); err == nil {
		in.Hosts, err = reads.Hosts(ctx)
	}
	if err == nil {
		in.Mesh, err = reads.Mesh(ctx)
	}
	if reads.Leaderless != nil || api.CodeOf(err) == api.CodeNoLeader {
		in.Fault = &troubles.Fault{NoLeader: true, Leaderless: reads.Leaderless}
	} else if err != nil {
		return nil, err
	}

	v := troubles.Diagnose(in, time.Now())
	if len(apps) == 0 || in.Fault != nil {
		return v.Troubles, nil
	}

	selected := slices.DeleteFunc(slices.Clone(in.Apps), func(st AppStatus) bool { return !slices.Contains(apps, st.App) })
	for _, app := range apps {
		if !slices.ContainsFunc(selected, func(st AppStatus) bool { return st.App == app }) {
			return nil, api.Errorf(api.CodeNotFound, "find app %q: no such app in mesh %s (ganglion status)", app, in.Mesh.Name)
		}
	}
	return v.TroublesOfApps(selected), nil
}
