package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// recoverFromLostHosts carries out recover --lost: it restores the quorum without the hosts that are gone for good.
func recoverFromLostHosts(ctx context.Context, c *cli, lost []string, yes bool) error {
	// Drop HOST:PORT entries. Users paste this command from a hint, which shows an address for any voter whose name it does
	// not know. Without the entry, the agent refuses and tells the user which name to add.
	lost = slices.DeleteFunc(strings.Fields(strings.Join(lost, " ")), func(name string) bool { return strings.Contains(name, ":") })
	for _, name := range lost {
		if err := checkName("recover", name); err != nil {
			return err
		}
	}

	// Prefer to reach the agent as root over ssh. Token authentication needs a leader, and the mesh has none.
	if root := c.sshTransportAsRoot(lost...); root != nil {
		c.agent = wire.New("http://agent", root, "through ssh")
	}

	plan, err := c.mesh().RecoverQuorum(ctx, api.QuorumRequest{Lost: lost, Plan: true})
	if err != nil {
		return err
	}

	var shown, done strings.Builder
	if !plan.Earlier {
		printQuorumPlan(io.MultiWriter(c.out, &shown), plan)
		if err := c.confirm(yes, "recover mesh "+plan.Mesh, "Recover mesh "+plan.Mesh+"?"); err != nil {
			return err
		}
		if plan, err = c.mesh().RecoverQuorum(ctx, api.QuorumRequest{Lost: lost}); err != nil {
			return err
		}
		if printQuorumPlan(&done, plan); !plan.Earlier && done.String() != shown.String() {
			fmt.Fprint(c.out, "The hosts have changed since the plan. This was done:\n", done.String())
		}
	}

	if _, err := c.mesh().Mesh(ctx); err != nil { // this read blocks until the connected host knows the new leader
		return fmt.Errorf("mesh %s is recovered on host %s, but: %w", plan.Mesh, plan.Host, err)
	}
	fmt.Fprintf(c.out, "Mesh %s is recovered. Join new hosts with ganglion add, or with a token from: ganglion token create\n", plan.Mesh)
	return nil
}

// strandedCopyAdvice says how a copy whose data is on a lost host can start after the recovery.
func strandedCopyAdvice(x api.StrandedCopy) string {
	switch backup := (topology.Remedy{Action: topology.RemedyBackup, Copy: x.Copy}); {
	case x.Elsewhere:
		return "other copies may have the current data, so follow the advice of: ganglion why " + x.Copy.App
	case x.Mirror != "": // only a leader can choose a host that takes the copy
		return "its mirror is on " + x.Mirror + "; to start it, follow the advice of: ganglion why " + x.Copy.App
	case x.Backup:
		return "to let it " + backup.Effect() + ", run afterwards: " + backup.Command()
	}
	return "it has no mirror and no backup"
}

func printQuorumPlan(w io.Writer, p api.QuorumPlan) {
	fmt.Fprintf(w, "Mesh %s goes on with %s. Host %s has the best log, and leads.\n", p.Mesh, limitedNameList(p.Survivors), p.Host)
	if len(p.Lost) > 0 {
		fmt.Fprintf(w, "Removed for good: %s\n", limitedNameList(p.Lost))
	}
	if len(p.Replaced) > 0 {
		fmt.Fprintf(w, "Start on the other hosts, if there is room: %s\n", limitedNameList(copyKeyStrings(p.Replaced)))
	}
	if len(p.Leases) > 0 {
		fmt.Fprintf(w, "Return after %s, when any earlier lease has ended: %s\n", time.Duration(p.LeaseWaitMS)*time.Millisecond, limitedNameList(p.Leases))
	}

	for _, x := range p.Stranded {
		fmt.Fprintf(w, "%s waits, because its data is on %s; %s\n", x.Copy, x.Host, strandedCopyAdvice(x))
	}

	if len(p.Adopted) > 0 {
		fmt.Fprintln(w, "The log has missed changes. These are adopted from the hosts; others are lost, so apply your files again, and revoke tokens again:")
	}
	for _, a := range p.Adopted {
		fmt.Fprintln(w, " ", describeRecoveredChange(a))
	}
	if len(p.LostSecrets) > 0 {
		fmt.Fprintf(w, "Only the hosts that use them have the values of these secrets; set them again: %s\n", strings.Join(p.LostSecrets, ", "))
	}
	if len(p.Lost) > 0 {
		fmt.Fprintln(w, "If the lost hosts are only cut off, they run on: singletons and addresses can then exist twice, and changes made there are lost.")
	}
}

func describeRecoveredChange(change topology.Adoption) string {
	switch change.Kind {
	case topology.AdoptedHost:
		return "host " + change.Name + " has joined"
	case topology.AdoptedRemoval:
		return "host " + change.Name + " was removed"
	case topology.AdoptedApp:
		return "app " + change.Name + " was declared; its place and count are unknown"
	case topology.AdoptedChange:
		return "app " + change.Name + " was changed"
	case topology.AdoptedCount:
		return "app " + change.Name + " has more copies"
	case topology.AdoptedCopy:
		return change.Name + " was placed on " + change.Host
	case topology.AdoptedLeft:
		return change.Name + " has left " + change.Host + ", where its data may be stale; it stays stopped until ganglion start " + change.Name
	case topology.AdoptedData:
		return "the data of " + change.Name + " has arrived on " + change.Host
	case topology.AdoptedMirror:
		return change.Host + " holds a mirror of " + change.Name
	case topology.AdoptedRemains:
		return "only the data of app " + change.Name + " is left; apply the app, and run ganglion start " + change.Name
	}
	return string(change.Kind) + " " + change.Name + " was declared or changed"
}

// limitedNameList joins at most twenty names with commas, and counts the rest.
func limitedNameList(names []string) string {
	const most = 20
	if len(names) <= most {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
}
