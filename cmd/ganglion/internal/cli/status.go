package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/troubles/statustext"
)

// statusCmd holds the flags of one run of ganglion status.
type statusCmd struct {
	cli     *cli
	app     string
	project string
	follow  bool
	local   bool
	level   string // the value of --check
	format  *outputFormat
}

func statusCommand(c *cli) *cobra.Command {
	v := &statusCmd{cli: c}
	cmd := &cobra.Command{
		Use: "status [APP | PROJECT] [-f]", Aliases: []string{"ps", "ls", "list"},
		Short: "Show apps, their copies and their troubles", Args: checkArgs(cobra.MaximumNArgs(1)),
	}

	cmd.Flags().BoolVarP(&v.follow, "follow", "f", false, "keep printing each change")
	cmd.Flags().BoolVar(&v.local, "local", false, "only the copies on this host, with no leader")
	cmd.Flags().StringVar(&v.level, "check", "", "print only troubles, and exit with 1 if one has this level or a worse one: critical or warning")
	cmd.Flags().Lookup("check").NoOptDefVal = string(troubles.Critical)
	v.format = formatFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) == 1 {
			s, err := c.selectAppsMaybeLocal(cmd.Context(), "status", args[0], v.local)
			if err = s.requireWholeApp("status", args[0], err); err != nil {
				return err
			}
			v.app, v.project = s.app, s.project
		}

		if cmd.Flags().Changed("check") {
			return v.checkTroubles(cmd.Context())
		}
		if v.follow {
			return v.followStatus(cmd.Context())
		}
		return c.runWithStaleReads(func(reads *client.Stale) error { return v.printOnce(cmd.Context(), reads) })
	}
	return cmd
}

// printOnce prints the current status.
func (c *statusCmd) printOnce(ctx context.Context, staleReader *client.Stale) error {
	list, err := c.cli.readStatus(ctx, staleReader, c.app, c.local)
	// without a leader, an empty list does not mean that no app is declared
	if err != nil || len(list) == 0 && staleReader.Leaderless != nil && !c.format.isJSON() {
		return err
	}
	return c.printStatus(ctx, c.filterByProject(list))
}

// filterByProject returns only the apps of the project if the command names one, and else the whole list.
func (c *statusCmd) filterByProject(list []topology.AppStatus) []topology.AppStatus {
	if c.project == "" {
		return list
	}
	return appsInProject(list, c.project)
}

// readStatus returns the status of the named app, or of all apps if the name is empty. For --local, it asks only this host.
func (c *cli) readStatus(ctx context.Context, staleReader *client.Stale, app string, localOnly bool) ([]topology.AppStatus, error) {
	if !localOnly {
		list, _, err := staleReader.Apps(ctx, app)
		return list, err
	}
	list, err := c.mesh().Local().Apps(ctx, app)
	if err == nil && app != "" && len(list) == 0 {
		err = api.Errorf(api.CodeNotFound, "status %s: no copy of it is on this host", app)
	}
	return list, err
}

// appWithHealth is one app in the JSON output of status: its status, health level and troubles.
type appWithHealth struct {
	topology.AppStatus
	Level    troubles.Level     `json:"level"`
	Troubles []troubles.Trouble `json:"troubles,omitempty"`
}

// isFromLeader reports whether the leader gave this status.
func (c *statusCmd) isFromLeader(list []topology.AppStatus) bool {
	return !c.local && (len(list) == 0 || !list[0].Stale)
}

// assessHealth diagnoses the troubles of the listed apps. Without a leader it has no information about hosts, and relies on
// the apps' own status alone.
func (c *statusCmd) assessHealth(ctx context.Context, list []topology.AppStatus) (troubles.Verdict, api.Mesh) {
	if !c.isFromLeader(list) {
		return troubles.Diagnose(troubles.Input{Apps: list, Fault: &troubles.Fault{NoLeader: true}}, time.Now()), api.Mesh{}
	}
	if c.app+c.project == "" || !slices.ContainsFunc(list, func(st topology.AppStatus) bool { return len(st.Needs) > 0 || st.Group != nil }) {
		return c.cli.assessHealth(ctx, list)
	}

	// Only the cause and the remedy of a trouble need all apps.
	if c.app != "" && list[0].State == topology.AppSteady {
		verdict, meshInfo := c.cli.assessHealth(ctx, append(c.readNeededApps(ctx, list[0]), list[0]))
		hasTroubles := func(host string) bool { return len(verdict.TroublesOfHost(host)) > 0 }
		if len(verdict.TroublesOfApps(list)) == 0 && verdict.DescribeDownDependencies(list[0]) == "" && !slices.ContainsFunc(hostsOfCopies(list), hasTroubles) {
			return verdict, meshInfo
		}
	}

	all, _ := c.cli.mesh().Apps(ctx) // on error, assess the apps without their dependencies
	return c.cli.assessHealth(ctx, append(slices.DeleteFunc(all, func(other topology.AppStatus) bool {
		return slices.ContainsFunc(list, func(st topology.AppStatus) bool { return st.App == other.App })
	}), list...))
}

// readNeededApps returns the status of the apps that an app needs. It leaves out those that it cannot read.
func (c *statusCmd) readNeededApps(ctx context.Context, st topology.AppStatus) (list []topology.AppStatus) {
	for _, app := range st.Needs {
		if needed, err := c.cli.mesh().Status(ctx, app); err == nil {
			list = append(list, needed)
		}
	}
	return list
}

// printStatus prints the status of the listed apps, followed by their troubles.
func (c *statusCmd) printStatus(ctx context.Context, list []topology.AppStatus) error {
	verdict, meshInfo := c.assessHealth(ctx, list)
	judged := make([]appWithHealth, len(list))
	for i, st := range list {
		list[i] = withEmptyLists(st)
		judged[i] = appWithHealth{list[i], verdict.WorstSeverityOfApp(st), verdict.TroublesOfApp(st)}
	}

	switch {
	case c.format.isJSON() && c.app != "":
		return c.cli.printJSON(judged[0])
	case c.format.isJSON():
		return c.cli.printJSON(judged)
	case c.app != "":
		c.printApp(list[0], verdict)
	case len(list) == 0:
		fmt.Fprintln(c.cli.errs, "No app is declared; try ganglion apply.")
	default:
		c.printApps(list, verdict)
	}

	if c.app+c.project != "" && len(list) > 0 {
		printPresentRelease(c.cli, list[0])
	}
	if c.project != "" {
		printPublishedPorts(c.cli, list, verdict)
		for _, st := range list {
			printRoutes(c.cli.out, st)
		}
	}

	if !c.isFromLeader(list) {
		for _, note := range hostNotes(list) {
			fmt.Fprintln(c.cli.errs, c.cli.colour(c.cli.errIsTerminal, dim, note))
		}
		if !c.local && c.app+c.project == "" {
			c.cli.printLocalReflexTroubles(ctx)
		}
		return nil
	}

	found := verdict.Troubles
	if c.app == "" {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		if st, _ := c.cli.mesh().Maintenance(ctx); st.IsActiveOrFailed() { // on error, print the status without the note on a reboot or upgrade
			printMaintenance(c.cli, st)
			found = slices.DeleteFunc(found, func(t troubles.Trouble) bool { return t.Kind == troubles.MaintenanceStopped })
		}
		printWebhookStatus(c.cli, meshInfo)
	}

	if c.app+c.project != "" {
		found = verdict.TroublesOfApps(list)
		for _, host := range hostsOfCopies(list) {
			found = append(found, slices.DeleteFunc(verdict.TroublesOfHost(host), func(t troubles.Trouble) bool { return t.App != "" || len(t.Effects) > 0 })...)
		}
	}
	c.cli.printTroubles(c.cli.errs, c.cli.errIsTerminal, troubles.ToPrint(found), troubles.Notice)
	return nil
}

// hostsOfCopies returns the sorted names of the hosts on which the given apps are placed.
func hostsOfCopies(list []topology.AppStatus) []string {
	hosts := map[string]bool{}
	for _, st := range list {
		for _, cp := range st.Copies {
			hosts[cp.Host] = true
		}
	}
	return slices.Sorted(maps.Keys(hosts))
}

// withEmptyLists replaces the nil list of copies and nil port maps of a status by empty ones, because scripts rely on them
// in JSON.
func withEmptyLists(st topology.AppStatus) topology.AppStatus {
	st.Copies = slices.Clone(st.Copies)
	if st.Copies == nil {
		st.Copies = []topology.CopyStatus{}
	}
	for i := range st.Copies {
		if st.Copies[i].Ports == nil {
			st.Copies[i].Ports = map[string]int{}
		}
	}
	return st
}

func (c *statusCmd) printApps(list []topology.AppStatus, verdicts troubles.Verdict) {
	t := newTable("APP", "KIND", "VERSION", "STATE", "READY", "WHY")

	grouped := c.project == "" && slices.ContainsFunc(list, func(st topology.AppStatus) bool { return st.Set != "" })
	if grouped {
		t.head = slices.Insert(t.head, len(t.head)-1, "PROJECT")
		list = slices.Clone(list)
		slices.SortStableFunc(list, func(a, b topology.AppStatus) int { return strings.Compare(a.Set, b.Set) })
	}
	selects := slices.ContainsFunc(list, func(st topology.AppStatus) bool { return statustext.DescribeCopiesByRole(st) != "" })
	if selects {
		t.head = slices.Insert(t.head, len(t.head)-1, "ROLES")
	}
	t.noTruncate = c.format.isWide()

	for _, st := range list {
		cells := []string{st.App, st.Kind, st.Version, string(st.State), fmt.Sprintf("%d/%d", st.Ready, st.Want)}
		if grouped {
			cells = append(cells, orDash(textfile.OneLine(st.Set)))
		}
		if selects {
			cells = append(cells, orDash(statustext.DescribeCopiesByRole(st)))
		}
		t.addRow(append(cells, textfile.OneLine(verdicts.Reason(st)))...)
	}
	c.cli.printTable(t)

	// Tell the user if automatic actions are suspended. Skip this for a mesh-wide status from the leader, whose list of
	// troubles already says so.
	if frozen := frozenAppsNote(list); frozen != "" && (c.project != "" || !c.isFromLeader(list)) {
		fmt.Fprintln(c.cli.errs, c.cli.colour(c.cli.errIsTerminal, dim, frozen))
	}
	for _, st := range list {
		printNotes(c.cli, st.Notes)
		warnOfUndeclaredData(c.cli, st.Undeclared)
	}
	if c.format.isWide() {
		for _, st := range list {
			fmt.Fprintln(c.cli.out)
			c.cli.printTable(copyTable(st, true))
		}
	}
}

// hostNotes returns the troubles of the hosts that have copies, each once.
func hostNotes(list []topology.AppStatus) (notes []string) {
	for _, st := range list {
		for _, cp := range st.Copies {
			if cp.HostNote != "" {
				notes = append(notes, textfile.OneLine("Host "+cp.Host+": "+cp.HostNote))
			}
		}
	}
	slices.Sort(notes)
	return slices.Compact(notes)
}

// frozenAppsNote returns a note if "ganglion freeze" has suspended automatic actions for any of the apps, and otherwise "".
func frozenAppsNote(list []topology.AppStatus) string {
	var apps []string
	for _, st := range list {
		if st.Frozen {
			apps = append(apps, st.App)
		}
	}
	switch len(apps) {
	case 0:
		return ""
	case len(list):
		return "Frozen: no automatic action is taken; ganglion thaw ends it (see ganglion mesh)."
	}
	return "Frozen: no automatic action is taken on " + strings.Join(apps, ", ") + "; ganglion thaw ends it (see ganglion mesh)."
}

func (c *statusCmd) printApp(st topology.AppStatus, verdict troubles.Verdict) {
	paint := c.cli.stateColourer(c.cli.outIsTerminal)
	line := fmt.Sprintf("%s  %s  version %s  %s  %d/%d ready",
		c.cli.colour(c.cli.outIsTerminal, bold, st.App), st.Kind, orDash(st.Version), paint(string(st.State)), st.Ready, st.Want)
	if st.Frozen {
		line += "  frozen"
	}
	if st.Why != "" && st.WhyCopy == "" { // a copy's reason is printed in that copy's row
		line += "  " + textfile.OneLine(st.Why)
	}
	fmt.Fprintln(c.cli.out, line)

	if needs := verdict.DescribeDownDependencies(st); needs != "" {
		fmt.Fprintf(c.cli.out, "it %s (ganglion why %s)\n", needs, st.App)
	}
	if len(st.Copies) > 0 {
		c.cli.printTable(copyTable(st, c.format.isWide()))
	}
	if st.Service != nil {
		fmt.Fprintln(c.cli.out, serviceAddressText(st))
	}
	printRoutes(c.cli.out, st)
	if st.Live != nil {
		fmt.Fprintln(c.cli.out, textfile.OneLine(troubles.DescribeLastProgramChange(st.Live)))
		printBlockedChanges(c.cli, st.Live.Holds)
	}
	if st.Group != nil {
		fmt.Fprintln(c.cli.out, statustext.Group(st.Group))
	}
	for _, d := range st.Data {
		fmt.Fprintln(c.cli.out, copyDataLine(d, time.Now()))
	}
	printNotes(c.cli, st.Notes)
	warnOfUndeclaredData(c.cli, st.Undeclared)
}

func copyTable(st topology.AppStatus, wide bool) *table {
	t := newTable("COPY", "HOST", "STATE", "READY", "SINCE", "PID", "RESTARTS", "PORTS", "WHY")
	hasOwnNetwork := slices.ContainsFunc(st.Copies, func(cp topology.CopyStatus) bool { return cp.Network == intent.NetworkOwn })
	switch {
	case wide:
		t.noTruncate = true
		t.head = append(slices.Clone(t.head[:8]), "ADDR", "VERSION", "WHY")
	case hasOwnNetwork:
		t.head = append(slices.Clone(t.head[:8]), "ADDR", "WHY")
	}

	now := time.Now()
	for _, cp := range st.Copies {
		ready, pid := "no", "-"
		if cp.Ready {
			ready = "yes"
		}
		if cp.Pid > 0 {
			pid = fmt.Sprint(cp.Pid)
		}
		state := string(cp.State)
		if cp.Done {
			state = "done"
		}
		state += statustext.Roles(cp)
		cells := []string{cp.ID, orDash(cp.Host), state, ready, ageText(cp.Since, now), pid, fmt.Sprint(cp.Restarts), portText(cp.Ports)}
		if wide || hasOwnNetwork {
			cells = append(cells, orDash(cp.Addr))
		}
		if wide {
			cells = append(cells, orDash(cp.Version))
		}
		t.addRow(append(cells, textfile.OneLine(cp.Why))...)
	}
	return t
}

func portText(ports map[string]int) string {
	var out []string
	for name, port := range ports {
		out = append(out, fmt.Sprintf("%s=%d", name, port))
	}
	slices.Sort(out)
	return orDash(strings.Join(out, ","))
}

// followStatus prints the status until it is interrupted. On a terminal it redraws the screen; elsewhere it prints each
// app again when it changes.
func (c *statusCmd) followStatus(ctx context.Context) error {
	answers := c.cli.mesh().Watch(ctx, c.app)
	if c.local {
		answers = func(yield func([]topology.AppStatus, error) bool) {
			for yield(c.cli.readStatus(ctx, nil, c.app, true)) && sleep.For(ctx, time.Second) {
			}
		}
	}

	seen := changeTracker{}
	if err := c.printIfLeaderless(ctx, seen); err != nil {
		return err
	}

	for list, err := range answers {
		if err == nil {
			err = c.printUpdate(ctx, list, seen)
		}
		if err != nil && ctx.Err() == nil {
			return err
		}
	}
	return nil
}

// printIfLeaderless prints a possibly stale status if the mesh has no leader. Without it, --follow would show nothing until
// a leader is elected.
func (c *statusCmd) printIfLeaderless(ctx context.Context, seen changeTracker) error {
	if c.local {
		return nil
	}
	reads := c.cli.mesh().Stale()
	if _, _ = reads.Peers(ctx); reads.Leaderless == nil { // this read only detects a missing leader; the watch that follows reports errors
		return nil
	}

	list, _, err := reads.Apps(ctx, c.app)
	if err == nil {
		err = c.printUpdate(ctx, list, seen)
		c.cli.printNoLeaderWarning(reads.Leaderless)
	}
	return err
}

func (c *statusCmd) printUpdate(ctx context.Context, list []topology.AppStatus, seen changeTracker) error {
	list = c.filterByProject(list)
	var updated []topology.AppStatus

	gone := map[string]bool{}
	for app := range seen {
		gone[app] = true
	}
	for _, st := range list {
		delete(gone, st.App)
		if st = withEmptyLists(st); seen.recordIfChanged(st.App, st) {
			updated = append(updated, st)
		}
	}
	ended := seen.forgetDeleted(gone)

	switch {
	case c.format.isJSON():
		for _, st := range append(updated, ended...) {
			if err := c.cli.printJSONLine(st); err != nil {
				return err
			}
		}
	case c.cli.outIsTerminal && (len(updated) > 0 || len(gone) > 0):
		fmt.Fprint(c.cli.out, "\x1b[H\x1b[2J")
		return c.printStatus(ctx, list)
	case len(updated) > 0 && c.app != "":
		return c.printStatus(ctx, updated)
	default:
		verdicts := troubles.Diagnose(troubles.Input{Apps: list}, time.Now())
		for _, st := range updated {
			fmt.Fprintln(c.cli.out, strings.TrimSpace(fmt.Sprintf("%s  %s  %d/%d ready  %s",
				st.App, st.State, st.Ready, st.Want, textfile.OneLine(verdicts.Reason(st)))))
		}
		for _, st := range ended {
			fmt.Fprintln(c.cli.out, st.App+"  deleted")
		}
	}
	return nil
}

// forgetDeleted removes deleted apps from the tracker. It returns the last status of each, marked as stopped and without copies.
func (t changeTracker) forgetDeleted(gone map[string]bool) (ended []topology.AppStatus) {
	for _, app := range slices.Sorted(maps.Keys(gone)) {
		var st topology.AppStatus
		if json.Unmarshal([]byte(t[app]), &st) == nil {
			st.State, st.Want, st.Ready, st.Why, st.Copies = topology.AppStopped, 0, 0, "", []topology.CopyStatus{}
			ended = append(ended, st)
		}
		delete(t, app)
	}
	return ended
}

// changeTracker holds the JSON of the last value seen under each key, to detect changes.
type changeTracker map[string]string

func (t changeTracker) recordIfChanged(key string, v any) bool {
	b, err := json.Marshal(v)
	if err != nil || t[key] == string(b) {
		return false
	}
	t[key] = string(b)
	return true
}
