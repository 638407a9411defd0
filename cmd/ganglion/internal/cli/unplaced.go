package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/front/statustext"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
)

// waitingLines returns one status line for each app that has unplaced copies.
func (c *cli) waitingLines(ctx context.Context, list []topology.AppStatus) (lines []string) {
	var hosts []api.Host
	for _, st := range list {
		if len(statustext.Unplaced(st)) == 0 {
			continue
		}
		if hosts == nil {
			hosts, _ = c.mesh().Hosts(ctx) // best effort: only adds how long a host has been off
		}
		lines = append(lines, statustext.Placement(st, hosts))
	}
	return lines
}

// drainStops returns the copies that the drain of a host takes down, because no other host
// takes them, and whether one of them stops only if users agree. It is best effort and
// ignores errors.
func drainStops(ctx context.Context, c *cli, host string) (stops []topology.Down, asked bool) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	preview, err := c.mesh().Plan(ctx, client.Declaration{}, client.WhatIf{Drain: []string{host}})
	if err != nil {
		return nil, false
	}
	held := map[topology.CopyKey]bool{}
	for _, u := range preview.Unplaced {
		held[u.Copy] = true
	}
	for _, d := range preview.Stops {
		if d.Host == host {
			stops, asked = append(stops, d), asked || held[d.Copy]
		}
	}
	return stops, asked
}

// stopsText lists copies that a drain takes down, and when; empty: they stay.
func stopsText(stops []topology.Down, when string) string {
	if when != "" {
		when = " and is down " + when
	}
	var out strings.Builder
	for _, d := range stops {
		fmt.Fprintf(&out, "%s has no other host%s: %s\n", d.Copy, when, textfile.OneLine(d.Reason))
	}
	return out.String()
}
