package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/troubles/statustext"
)

// describeUnplacedCopies returns one status line for each app that has unplaced copies.
func (c *cli) describeUnplacedCopies(ctx context.Context, list []topology.AppStatus) (lines []string) {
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

// copiesStoppedByDrain returns the copies that cannot move off a host when it is drained. needsConsent reports whether the
// drain would stall unless the user allows stopping them. It is best effort and ignores errors.
func copiesStoppedByDrain(ctx context.Context, c *cli, host string) (stops []topology.Down, needsConsent bool) {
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
			stops, needsConsent = append(stops, d), needsConsent || held[d.Copy]
		}
	}
	return stops, needsConsent
}

// stoppedCopiesText returns a line for each copy that cannot move off a drained host. If the copies will be stopped,
// downtime says for how long, as in "while box2 is drained". Otherwise it is empty.
func stoppedCopiesText(stops []topology.Down, downtime string) string {
	if downtime != "" {
		downtime = " and is down " + downtime
	}
	var out strings.Builder
	for _, d := range stops {
		fmt.Fprintf(&out, "%s has no other host%s: %s\n", d.Copy, downtime, textfile.OneLine(d.Reason))
	}
	return out.String()
}
