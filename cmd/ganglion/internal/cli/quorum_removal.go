package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
)

// quorumWarning returns a warning if removing a host weakens the quorum. It is empty if the mesh does not answer; the
// command then reports that itself.
func quorumWarning(ctx context.Context, c *cli, host string) string {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	hosts, err := c.mesh().Hosts(ctx)
	if err != nil {
		return ""
	}

	apps, _ := c.mesh().Apps(ctx) // on error, the warning just omits the names of singleton apps
	var singletons []string
	for _, a := range apps {
		if a.Kind == intent.KindSingleton {
			singletons = append(singletons, a.App)
		}
	}
	return quorumText(hosts, host, singletons)
}

// quorumText says how many host failures the mesh can survive after the given host is removed, and how to improve that. It
// returns "" if the mesh keeps its number of voters and can still lose one.
func quorumText(hosts []api.Host, gone string, singletons []string) string {
	if len(hosts) < 2 || !slices.ContainsFunc(hosts, func(h api.Host) bool { return h.Name == gone }) {
		return ""
	}

	var before, left int // number of hosts that may vote, before and after the removal
	var failed []string
	for _, h := range hosts {
		if h.NeverVoter {
			continue
		}
		if before++; h.Name == gone {
			continue
		}
		if left++; h.Status == "failed" {
			failed = append(failed, h.Name)
		}
	}

	voters := state.TargetVoters(left)
	spare := min(voters, left-len(failed)) - (voters/2 + 1)
	const join = "ganglion add USER@HOST, or ganglion token create, then ganglion join there.\n"
	switch {
	case spare > 0 && voters == state.TargetVoters(before):
		return ""
	case spare > 0:
		return fmt.Sprintf("Without %s, the mesh has %d voters and survives the loss of only %d. For more voters, add a host: %s", gone, voters, spare, join)
	}

	outage := "nothing is changed or moved"
	if len(singletons) > 0 {
		outage += ", and singletons stop on all hosts (" + strings.Join(singletons, ", ") + ")"
	}
	if voters == 1 {
		return fmt.Sprintf("Without %s, the mesh has one voter and does not survive its loss: while that host is away, %s.\n"+
			"Three hosts that may vote survive the loss of one. To add a host: %s", gone, outage, join)
	}
	return fmt.Sprintf("Without %s, the mesh has %d voters and does not survive the loss of another host: then %s.\n"+
		"Bring back %s, or add a host: %s", gone, voters, outage, strings.Join(failed, ", "), join)
}
