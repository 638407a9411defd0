package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

func initCommand(c *cli) *cobra.Command {
	var req api.InitRequest
	cmd := &cobra.Command{Use: "init [--name MESH]", Short: "Create a mesh with this host as its first voter", Args: checkArgs(cobra.NoArgs)}
	cmd.Flags().StringVar(&req.Name, "name", "", "name of the mesh (default main)")
	f := formatFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if req.Name != "" {
			if err := checkName("create mesh", req.Name); err != nil {
				return err
			}
		}

		resp, err := c.mesh().Init(cmd.Context(), req)
		if err != nil {
			return err
		}
		if f.isJSON() {
			return c.printJSON(resp)
		}
		printJoinCommand(c, resp)
		if resp.NoHostBlocks {
			fmt.Fprint(c.errs, hostBlocksHint)
		}
		return nil
	}
	return cmd
}

// printJoinCommand prints the command with which hosts join a new mesh.
func printJoinCommand(c *cli, resp api.InitResponse) {
	seeds := strings.Join(append([]string{resp.Seed}, resp.OtherSeeds...), ",")
	fmt.Fprintf(c.out, "Mesh %s is there, and this host is its first voter. On every other host, run:\n\n  ganglion join %s --token %s\n",
		resp.Name, seeds, resp.Token)
	if resp.Expires != nil {
		fmt.Fprintf(c.errs, "\nThe token expires at %s. ganglion token create prints another.\n", localTimeText(*resp.Expires))
	}
}

func joinCommand(c *cli) *cobra.Command {
	var token, tokenFile, name string
	cmd := &cobra.Command{
		Use: "join SEED[,SEED…] --token T", Short: "Enrol this host through any member of a mesh",
		Long: joinLong, Args: checkArgs(cobra.MaximumNArgs(1)),
	}

	cmd.Flags().StringVar(&name, "name", "", "give a copy of another machine an identity of its own, under this name")
	cmd.Flags().StringVar(&token, "token", "", "token that ganglion init or token create printed")
	cmd.Flags().StringVar(&tokenFile, "token-file", "", "file to read the token from")
	f := formatFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if name != "" && len(args)+len(token)+len(tokenFile) == 0 {
			return enrollClonedMachine(cmd.Context(), c, name, f)
		}
		if name != "" || len(args) == 0 {
			return usagef("join: want ganglion join SEED --token T, or ganglion join --name NAME on a copy of another machine")
		}

		token, err := readTokenFlags("join", token, tokenFile)
		if err != nil && (tokenFile != "" || cmd.Flags().Changed("token") || !isMember(cmd.Context(), c)) {
			return err
		}
		seeds := textfile.SplitList(args[0])
		if len(seeds) == 0 {
			return usagef("join: no seed; name a member as HOST or HOST:PORT")
		}

		resp, err := c.mesh().Join(cmd.Context(), api.JoinRequest{Seeds: seeds, Token: token})
		if err != nil {
			return err
		}
		if f.isJSON() {
			return c.printJSON(resp)
		}
		if printWarnings(c, resp.Warnings...); len(resp.Found) > 0 {
			fmt.Fprintf(c.out, "Host %s has found %s of its mesh %s.\n", resp.Host, phrase.List(resp.Found), resp.Name)
			return nil
		}
		fmt.Fprintf(c.out, "Host %s is in mesh %s.\n", resp.Host, resp.Name)
		if resp.NoHostBlocks {
			fmt.Fprint(c.errs, hostBlocksHint)
		}
		return nil
	}
	return cmd
}

// isMember reports whether the agent answers, and its host is in a mesh.
func isMember(ctx context.Context, c *cli) bool {
	v, err := c.mesh().Version(ctx)
	return err == nil && v.Mesh != ""
}

const hostBlocksHint = `
To let this host take host blocks and reflexes with local_repair, write
allow_host_blocks = true into /etc/ganglion/agent.hcl, and restart its agent.
`

const joinLong = `Enrol this host through any member of a mesh.

A host that is a member needs no token. There, ganglion join ADDRESS finds its own
mesh again, for example after all hosts have got new addresses.

A machine that was copied with its data_dir has the identity of the original. It
runs nothing and says so. There, ganglion join --name NEW-NAME makes it a host of
its own in the same mesh, and needs neither seed nor token. With its old name, it takes
the old identity back, if no other machine still uses that.`

// enrollClonedMachine gives a cloned machine, which has the identity of its original, an identity of its own under a new name.
func enrollClonedMachine(ctx context.Context, c *cli, newHostName string, f *outputFormat) error {
	if err := checkName("join", newHostName); err != nil {
		return err
	}
	resp, err := c.mesh().Join(ctx, api.JoinRequest{Name: newHostName})
	if err != nil {
		return err
	}
	if f.isJSON() {
		return c.printJSON(resp)
	}
	fmt.Fprintf(c.out, "This machine is host %s of mesh %s.\n", resp.Host, resp.Name)
	return nil
}

func leaveCommand(c *cli) *cobra.Command {
	var yes, force bool
	cmd := &cobra.Command{Use: "leave", Short: "Drain this host, leave the mesh and forget its identity", Args: checkArgs(cobra.NoArgs)}
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask")
	cmd.Flags().BoolVar(&force, "force", false, "if the mesh has no leader, stop the copies and leave without one")

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		v, err := c.mesh().Version(cmd.Context())
		if err != nil {
			return err
		}
		if v.Mesh == "" {
			return fmt.Errorf("leave: host %s is in no mesh", v.Host)
		}

		reads := c.mesh().Stale()
		if _, err := reads.Peers(cmd.Context()); isCode(err, api.CodeDenied) { // a worker may not list Raft peers, so detect a missing leader by listing hosts
			_, _ = reads.Hosts(cmd.Context())
		}
		if reads.Leaderless != nil { // other errors are left to Leave, which reports them
			return leaveWithoutLeader(cmd.Context(), c, v, reads.Leaderless, force, yes)
		}

		data := findAppData(cmd.Context(), c, func(d topology.AppData) bool { return d.Host == v.Host && d.Kept != "" })
		if !yes {
			printDataStayingOnHost(c.errs, data)
		}
		stops, _ := copiesStoppedByDrain(cmd.Context(), c, v.Host)
		fmt.Fprint(c.errs, stoppedCopiesText(stops, "from then on"), quorumWarning(cmd.Context(), c, v.Host))
		if err := c.confirm(yes, "leave", fmt.Sprintf("Move the copies off host %s, leave mesh %s and forget its identity?", v.Host, v.Mesh)); err != nil {
			return err
		}

		c.showProgress("leaving: copies move to other hosts first")
		defer c.showProgress("")
		if err := c.mesh().Leave(cmd.Context()); err != nil {
			return err
		}
		waitUntilAgentHasLeftMesh(cmd.Context(), c)
		c.showProgress("")
		fmt.Fprintf(c.out, "Host %s has left mesh %s.\n", v.Host, v.Mesh)
		printDataStayingOnHost(c.out, data)
		warnOfAutomaticStart(c, v.AutomaticStart)
		return nil
	}
	return cmd
}

// warnOfAutomaticStart warns if the configuration of a host that has left would undo that at the agent's next start.
func warnOfAutomaticStart(c *cli, start api.AutomaticStart) {
	switch start {
	case api.StartInit:
		printWarnings(c, "at its next start, the agent creates a new mesh; to prevent that, remove init from its configuration")
	case api.StartJoin:
		printWarnings(c, "at its next start, the agent joins through its seeds again; to prevent that, remove token_file from its configuration")
	}
}

// waitUntilAgentHasLeftMesh waits until the agent has dropped its mesh and is ready to join another. It gives up after a while,
// because a program that embeds an agent might not start a new one.
func waitUntilAgentHasLeftMesh(ctx context.Context, c *cli) {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	for ctx.Err() == nil {
		if v, err := c.mesh().Version(ctx); err == nil && v.Mesh == "" {
			return
		}
		select {
		case <-ctx.Done():
		case <-time.After(50 * time.Millisecond):
		}
	}
}

func meshCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{Use: "mesh", Short: "Show the mesh's leader, voters and settings", Args: checkArgs(cobra.NoArgs)}
	cmd.AddCommand(meshSetCommand(c))
	f := formatFlag(cmd)
	cmd.RunE = c.staleReadsRunE(func(ctx context.Context, reads *client.Stale) error {
		m, err := reads.Mesh(ctx)
		if err != nil {
			return err
		}
		if f.isJSON() {
			return c.printJSON(m)
		}

		t := newTable("MESH", "ID", "REVISION", "LEADER", "VOTERS", "FROZEN")
		t.noTruncate = f.isWide()
		frozen := "no"
		if m.Frozen != nil {
			frozen = fmt.Sprintf("epoch %d", m.Frozen.Epoch)
		}
		t.addRow(m.Name, m.ID, fmt.Sprint(m.Revision), orDash(m.Leader), orDash(strings.Join(m.Voters, ",")), frozen)
		c.printTable(t)

		if m.Signing != nil && m.Signing.Required {
			fmt.Fprintln(c.out, "Packages must be signed by "+strings.Join(m.Signing.Keys, " or ")+".")
		}
		if m.Frozen != nil {
			fmt.Fprintln(c.out, "Frozen: "+frozenText(m.Frozen)+"; ganglion thaw ends it.")
		}
		if m.Held != "" {
			fmt.Fprintln(c.out, "Nothing is moved: "+textfile.OneLine(m.Held))
		}
		if m.Rebalance != "off" && m.Rebalance != "" {
			fmt.Fprintln(c.out, rebalanceLine(m))
		}
		if m.ServiceRange != "" && m.ServiceRange != state.DefaultServiceRange {
			fmt.Fprintln(c.out, "Service addresses are in "+m.ServiceRange+" (service_range).")
		}
		if m.CopyRange != "" && m.CopyRange != state.DefaultCopyRange {
			fmt.Fprintln(c.out, "Addresses of copies are in "+m.CopyRange+" (copy_range).")
		}
		if m.PrivateRanges != "" && m.PrivateRanges != state.NoPrivateRanges {
			fmt.Fprintln(c.out, "Addresses in "+m.PrivateRanges+" count as private too (private_ranges).")
		}
		if m.Link != "" {
			fmt.Fprintln(c.out, "The "+admit.LinkNote(m.Link))
		}
		if m.ImageRoot == "off" {
			fmt.Fprintln(c.out, "No copy of an image has the rights of root (image_root=off).")
		}
		if m.SelfCordon == "off" {
			fmt.Fprintln(c.out, "No host takes itself out of service (self_cordon=off).")
		}
		if m.Workers == topology.BoundaryOptIn {
			fmt.Fprintln(c.out, "Workers get only apps that allow it (workers=opt-in).")
		}
		if m.ConfinedReach == topology.BoundaryOwn {
			fmt.Fprintln(c.out, "Confined tokens add references only to their own apps (confined_reach=own).")
		}
		if m.ReflexStage == "off" {
			fmt.Fprintln(c.out, "Reflexes are in force on all hosts as soon as they are declared (reflex_stage=off).")
		}
		return nil
	})
	return cmd
}

// singleVoterWarning returns a warning if the mesh has only one voter, or else "".
func singleVoterWarning(hosts []api.Host) string {
	var voters []string
	aside := ""
	for _, h := range hosts {
		if h.Worker {
			aside = " that are no workers,"
		}
		if h.Role == "leader" || h.Role == "voter" {
			voters = append(voters, h.Name)
		}
	}

	if len(voters) != 1 {
		return ""
	}
	return fmt.Sprintf("One voter: while %s is away nothing can be changed. With three hosts%s the mesh makes three voters by itself.", voters[0], aside)
}

func peersCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{Use: "peers", Short: "List the voters as Raft sees them", Args: checkArgs(cobra.NoArgs)}
	f := formatFlag(cmd)
	cmd.RunE = c.staleReadsRunE(func(ctx context.Context, reads *client.Stale) error {
		peers, err := reads.Peers(ctx)
		if err != nil {
			return err
		}
		if f.isJSON() {
			return c.printJSON(peers)
		}
		yes := map[bool]string{true: "yes", false: "no"}
		t := newTable("HOST", "ADDR", "VOTER", "LEADER", "HEALTHY")
		for _, p := range peers {
			t.addRow(p.Name, p.Addr, yes[p.Voter], yes[p.Leader], yes[p.Healthy])
		}
		c.printTable(t)
		return nil
	})
	return cmd
}
