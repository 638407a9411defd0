package cli

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// printPreview prints a plan. showCapacity adds the free capacity of the affected hosts, and allHosts adds that of every
// host.
func printPreview(c *cli, p topology.Preview, showCapacity, allHosts bool) {
	printPlannedRisks(c, p.Warnings, p.Risks)
	if len(p.Changes) > 0 || !hasPlacementChanges(p.Rest) && p.Held == "" {
		printChanges(c, p.Changes, p.Packages...)
	}
	printCopiesLeftReady(c, p.Ready)
	printNotes(c, publishedPortNotes(p.Changes))
	for _, apps := range p.Groups {
		fmt.Fprintln(c.out, describeGroup(apps)+": runs on one host")
	}
	printKeptData(c.out, p.Data)
	warnOfUndeclaredData(c, p.Left)
	printReflexStages(c, p.Staged, "would be", "")

	if len(p.Refused) > 0 {
		t := newTable("REFUSED", "WHY")
		for _, r := range p.Refused {
			t.addRow(r.App, textfile.OneLine(r.Reason))
		}
		c.printTable(t)
	}

	printPlacementChanges(c, p.Rest, showCapacity, allHosts)
	if t := singletonTable(p.Singletons); (showCapacity || allHosts) && len(t.rows) > 0 {
		c.printTable(t)
	}
	if p.Held != "" {
		fmt.Fprintln(c.out, "held: "+textfile.OneLine(p.Held))
	}

	if p.IfRemoved == nil {
		return
	}
	if len(p.Moves) == 0 {
		fmt.Fprint(c.out, "nothing would move by itself; ")
	}
	fmt.Fprintln(c.out, "if those hosts were removed from the mesh:")
	if !hasPlacementChanges(*p.IfRemoved) {
		fmt.Fprintln(c.out, "nothing would move")
	}
	printPlacementChanges(c, *p.IfRemoved, showCapacity, allHosts)
}

func printCopiesLeftReady(c *cli, counts []topology.ReadyLeft) {
	for _, r := range counts {
		fmt.Fprintln(c.out, r)
	}
}

func printWarnings(c *cli, lines ...string) {
	for _, line := range lines {
		fmt.Fprintln(c.errs, "warning: "+line)
	}
}

// singletonTable lists how long each singleton app would be down if its host were lost.
func singletonTable(list []topology.Failover) *table {
	t := newTable("SINGLETON", "DOWN IF ITS HOST IS LOST", "AND THE LEADER WITH IT")
	for _, f := range list {
		at := func(ms int64) string { return "at most " + (time.Duration(ms) * time.Millisecond).String() }
		if f.MirrorAfterMS > 0 {
			at = func(ms int64) string {
				return (time.Duration(max(ms, f.MirrorAfterMS)) * time.Millisecond).String() + ", then from its mirror"
			}
		} else if f.WaitsForData {
			at = func(int64) string { return "until the host is back" }
		}
		t.addRow(f.App, at(f.WindowMS), at(f.WindowMS+f.LeaderMS))
	}
	return t
}

// hasPlacementChanges reports whether the simulated end state of a plan moves, places, ends or takes down any copy.
func hasPlacementChanges(endState topology.Rest) bool {
	return len(endState.Moves)+len(endState.Unplaced)+len(endState.Placed)+len(endState.Ended)+len(endState.Stops)+len(endState.Down) > 0
}

func printPlacementChanges(c *cli, endState topology.Rest, showCapacity, allHosts bool) {
	moves, stops, stopped := movesTable(endState.Moves), newTable("DOWN IN THE DRAIN", "ON", "WHY"), map[topology.CopyKey]bool{}
	for _, d := range endState.Stops {
		stops.addRow(d.Copy.String(), d.Host, textfile.OneLine(d.Reason))
		stopped[d.Copy] = true
	}
	placed := newTable("NEW", "ON")
	for _, x := range endState.Placed {
		placed.addRow(x.Copy.String(), x.Host)
	}
	ended := newTable("ENDS", "ON")
	for _, x := range endState.Ended {
		if !stopped[x.Copy] {
			ended.addRow(x.Copy.String(), x.Host)
		}
	}
	unplaced := newTable("NO PLACE FOR", "WHY")
	for _, u := range endState.Unplaced {
		if !stopped[u.Copy] {
			unplaced.addRow(u.Copy.String(), textfile.OneLine(u.Reason))
		}
	}
	down := newTable("DOWN", "ON", "WHY")
	for _, d := range endState.Down {
		down.addRow(d.Copy.String(), d.Host, textfile.OneLine(d.Reason))
	}

	tables := []*table{moves, placed, ended, unplaced, stops, down}
	if showCapacity || allHosts {
		tables = append(tables, capacityTable(endState.Capacity, allHosts))
	}
	for _, t := range tables {
		if len(t.rows) > 0 {
			c.printTable(t)
		}
	}

	if endState.Steps > 0 && !endState.Converged {
		fmt.Fprintf(c.out, "the mesh did not come to rest within %d decisions: the plan is incomplete\n", endState.Steps)
	} else if endState.Steps > 0 && !endState.Paced {
		fmt.Fprintln(c.out, "this large change was simulated all at once: copies that compete for capacity may be placed differently")
	}
}

// movesTable lists the moves of copies in a plan. A replacement that starts before the old copy ends has another name,
// which gets its own column.
func movesTable(list []topology.Move) *table {
	if !slices.ContainsFunc(list, func(m topology.Move) bool { return m.As != nil }) {
		t := newTable("MOVES", "FROM", "TO", "WHY")
		for _, m := range list {
			t.addRow(m.Copy.String(), m.From, m.To, textfile.OneLine(m.Reason))
		}
		return t
	}
	t := newTable("MOVES", "FROM", "TO", "AS", "WHY")
	for _, m := range list {
		as := m.Copy
		if m.As != nil {
			as = *m.As
		}
		t.addRow(m.Copy.String(), m.From, m.To, as.String(), textfile.OneLine(m.Reason))
	}
	return t
}

// capacityTable lists the capacity that would be free on each host.
func capacityTable(list []topology.Capacity, all bool) *table {
	t := newTable("HOST", "STATE", "COPIES", "FREE CPU", "FREE MEMORY", "FREE PORTS")
	for _, x := range list {
		if !all && x.State == state.CapacityUp && x.Copies == x.Before {
			continue
		}
		copies := strconv.Itoa(x.Copies)
		if x.Copies != x.Before {
			copies = fmt.Sprintf("%d → %d", x.Before, x.Copies)
		}
		t.addRow(x.Host, x.State, copies,
			fmt.Sprintf("%.4g of %.4g", x.CPUFree, x.CPU), fmt.Sprintf("%s of %s", bytesize.Binary(x.MemoryFree), bytesize.Binary(x.Memory)),
			fmt.Sprintf("%d of %d", x.PortsFree, x.Ports))
	}
	return t
}
