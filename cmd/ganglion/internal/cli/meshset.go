package cli

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

func meshSetCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "set KEY=VALUE", Short: "Change a setting of the mesh", Args: checkArgs(cobra.ExactArgs(1)),
		Long: `Change a setting of the mesh.

rebalance=10/10m   after a host has joined or come back, move healthy copies
                   onto it, to spread them evenly: one at a time, at most 10 in
                   any 10 minutes, each begun on its new host before the old one
                   stops. on stands for ` + state.DefaultRebalance().String() + `; off is the default.
                   The bounds are 1 to 1000 copies within 1s to 24h.

reflex_stage=2m    a new or changed reflex that reaches beyond the copies of its host
                   is in force on one host first, then on those of its zone, then on
                   all, each after this long without trouble: 1s to 24h.
                   off puts it in force on all at once. on is the
                   default, ` + state.RuleRolloutPolicy{}.String() + `.

service_range=NET  the IPv4 network of the apps' service addresses, from /16 to /24.
                   No host may use it otherwise. Stop the apps that refer to
                   others before you change it. The default is ` + state.DefaultServiceRange + `.

image_root=off     no copy of an image runs as root, gains privileges by a setuid
                   program, or gets capabilities or devices. on is the default.

self_cordon=off    no host takes itself out of service, whatever its disk, other
                   hosts or a reflex say. on is the default.

workers=opt-in     a worker gets only apps that allow it. With any, the default,
                   only apps with secrets or volumes must allow it.

confined_reach=own a confined token adds no reference or after to an app of
                   others. any is the default.

private_ranges=NET,NET
                   more networks that count as private, and so reach dynamic ports
                   and private names. none is the default.

copy_range=NET     the IPv4 network of copies with network = "own", from /10 to /24.
                   Each host gets a /24 of it. No host may use it otherwise. Stop
                   these apps before you change it, unless it only grows at its end.
                   The default is ` + state.DefaultCopyRange + `.

link=wireguard     what carries the traffic of these copies between hosts: wireguard,
                   or vxlan, which is not encrypted. wireguard is the default.
link_port=7949     the link's UDP port on all hosts.
link_mtu=1420      the highest MTU of the link, from 576. A host takes at most the
                   MTU of its smallest link to other hosts, less 80. Lower it if
                   ganglion hosts says so.`,
	}

	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		req, err := parseMeshSetting(args[0])
		if err != nil {
			return err
		}
		set, err := c.mesh().SetMesh(cmd.Context(), req)
		if err != nil {
			return err
		}

		if f.isJSON() {
			return c.printJSON(set)
		}
		if set.Rebalance != "" {
			fmt.Fprintln(c.out, "rebalance="+set.Rebalance)
		}
		if set.ReflexStage != "" {
			fmt.Fprintln(c.out, "reflex_stage="+set.ReflexStage)
		}
		if set.ServiceRange != "" {
			fmt.Fprintln(c.out, "service_range="+set.ServiceRange)
		}
		if set.ImageRoot != "" {
			fmt.Fprintln(c.out, "image_root="+set.ImageRoot)
		}
		if set.SelfCordon != "" || admit.NetworkSettingsOf(set.MeshSettings) != (state.NetworkSettings{}) || set.Boundaries != (topology.Boundaries{}) {
			fmt.Fprintln(c.out, args[0])
		}
		if set.Link == state.LinkVXLAN {
			printWarnings(c, admit.LinkNote(set.Link))
		}
		return nil
	}
	return cmd
}

// parseMeshSetting parses KEY=VALUE, so that a typing error is found before the agent is called.
func parseMeshSetting(arg string) (req api.MeshSettings, err error) {
	key, value, ok := strings.Cut(arg, "=")
	if !ok {
		return req, usagef("mesh set %s: want KEY=VALUE, such as rebalance=%s", arg, state.DefaultRebalance())
	}

	switch key {
	case "rebalance":
		_, err = state.ParseRebalance(value)
		req.Rebalance = value
	case "reflex_stage":
		_, err = state.ParseRuleRolloutPolicy(value)
		req.ReflexStage = value
	case "service_range":
		_, err = state.ParseServiceRange(value)
		req.ServiceRange = value
	case "image_root":
		_, err = state.ParseImageRoot(value)
		req.ImageRoot = value
	case "self_cordon":
		_, err = state.ParseSelfCordon(value)
		req.SelfCordon = value
	case "workers":
		req.Workers = topology.Boundary(value)
	case "confined_reach":
		req.ConfinedReach = topology.Boundary(value)
	case "private_ranges":
		req.PrivateRanges = value
	case "copy_range":
		req.CopyRange = value
	case "link":
		req.Link = value
	case "link_port":
		req.LinkPort, _ = strconv.Atoi(value)
	case "link_mtu":
		req.LinkMTU, _ = strconv.Atoi(value)
	default:
		return req, usagef("mesh set %s: there is no setting %q; there is rebalance, reflex_stage, service_range, "+
			"image_root, self_cordon, workers, confined_reach, private_ranges, copy_range, link, link_port and link_mtu", arg, key)
	}

	if err = cmp.Or(err, admit.NetworkSettingsOf(req).Check(), state.ValidateTrustBoundaries(req.Boundaries)); err == nil && req == (api.MeshSettings{}) {
		err = fmt.Errorf("set %s to %q: it takes no such value; see ganglion mesh set --help", key, value)
	}
	if err != nil {
		return req, usagef("mesh %w", err)
	}
	return req, nil
}

// rebalanceLine describes the current effect of the rebalance setting.
func rebalanceLine(m api.Mesh) string {
	if m.Balance == "" {
		return "Rebalance " + m.Rebalance + ": nothing to move"
	}
	return "Rebalance " + m.Rebalance + ": " + textfile.OneLine(m.Balance)
}
