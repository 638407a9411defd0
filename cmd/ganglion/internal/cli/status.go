package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/front/statustext"
	"github.com/ganglion-mesh/ganglion/internal/health"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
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
	cmd := &cobra.Command{Use: "status [APP | PROJECT] [-f]", Aliases: []string{"ps", "ls", "list"}, Short: "Show apps, their copies and their troubles", Args: checkArgs(cobra.MaximumNArgs(1))}

	cmd.Flags().BoolVarP(&v.follow, "follow", "f", false, "keep printing each change")
	cmd.Flags().BoolVar(&v.local, "local", false, "only the copies on this host, with no leader")
	cmd.Flags().StringVar(&v.level, "check", "", "print only troubles, and exit with 1 if one has this level or a worse one: critical or warning")
	cmd.Flags().Lookup("check").NoOptDefVal = string(health.Critical)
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
func (v *statusCmd) printOnce(ctx context.Context, reads *client.Stale) error {
	list, err := v.cli.readStatus(ctx, reads, v.app, v.local)
	// without a leader, an empty list does not mean that no app is declared
	if err != nil || len(list) == 0 && reads.Leaderless != nil && !v.format.isJSON() {
		return err
	}
	return v.printStatus(ctx, v.filterByProject(list))
}

// filterByProject returns only the apps of the project if the command names one, and else the whole list.
func (v *statusCmd) filterByProject(list []topology.AppStatus) []topology.AppStatus {
	if v.project == "" {
		return list
	}
	return appsInProject(list, v.project)
}

// readStatus returns the status of the named app, or of all apps if the name is empty. For --local, it asks only this host.
func (c *cli) readStatus(ctx context.Context, reads *client.Stale, app string, local bool) ([]topology.AppStatus, error) {
	if !local {
		list, _, err := reads.Apps(ctx, app)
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
	Level    health.Level     `json:"level"`
	Troubles []health.Trouble `json:"troubles,omitempty"`
}

// isFromLeader reports whether the leader gave this status.
func (v *statusCmd) isFromLeader(list []topology.AppStatus) bool {
	return !v.local && (len(list) == 0 || !list[0].Stale)
}

// assessHealth diagnoses the problems of the listed apps. Without a leader it has no information about hosts, and relies on
// the apps' own status alone.
func (v *statusCmd) assessHealth(ctx context.Context, list []topology.AppStatus) (health.Verdict, api.Mesh) {
	if !v.isFromLeader(list) {
		return health.Find(health.Input{Apps: list, Fault: &health.Fault{NoLeader: true}}, time.Now()), api.Mesh{}
	}
	if v.app+v.project != "" && slices.ContainsFunc(list, func(st topology.AppStatus) bool { return len(st.Needs) > 0 }) {
		all, _ := v.cli.mesh().Apps(ctx) // on error, assess the apps without their dependencies
		list = append(slices.DeleteFunc(all, func(other topology.AppStatus) bool {
			return slices.ContainsFunc(list, func(st topology.AppStatus) bool { return st.App == other.App })
		}), list...)
	}
	return v.cli.assessHealth(ctx, list)
}

// printStatus prints the status of the listed apps, followed by their troubles.
func (v *statusCmd) printStatus(ctx context.Context, list []topology.AppStatus) error {
	verdict, about := v.assessHealth(ctx, list)
	judged := make([]appWithHealth, len(list))
	for i, st := range list {
		list[i] = withEmptyLists(st)
		judged[i] = appWithHealth{list[i], verdict.AppLevel(st), verdict.OfApp(st)}
	}

	switch {
	case v.format.isJSON() && v.app != "":
		return v.cli.printJSON(judged[0])
	case v.format.isJSON():
		return v.cli.printJSON(judged)
	case v.app != "":
		v.printApp(list[0], verdict)
	case len(list) == 0:
		fmt.Fprintln(v.cli.errs, "No app is declared; try ganglion apply.")
	default:
		v.printApps(list, verdict)
	}

	if v.project != "" {
		printPublishedPorts(v.cli, list, verdict)
		for _, st := range list {
			printRoutes(v.cli.out, st)
		}
	}

	if !v.isFromLeader(list) {
		for _, note := range hostNotes(list) {
			fmt.Fprintln(v.cli.errs, v.cli.colour(v.cli.errIsTerminal, dim, note))
		}
		if !v.local && v.app+v.project == "" {
			v.cli.printLocalReflexTroubles(ctx)
		}
		return nil
	}

	troubles := verdict.Troubles
	if v.app == "" {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		if st, _ := v.cli.mesh().Maintenance(ctx); st.Open() { // on error, print the status without the note on a reboot or upgrade
			printMaintenance(v.cli, st)
			troubles = slices.DeleteFunc(troubles, func(t health.Trouble) bool { return t.Kind == health.MaintenanceStopped })
		}
		printWebhookStatus(v.cli, about)
	}

	if v.app+v.project != "" {
		troubles = verdict.OfApps(list)
		for _, host := range hostsOfCopies(list) {
			troubles = append(troubles, slices.DeleteFunc(verdict.OfHost(host), func(t health.Trouble) bool { return t.App != "" || len(t.Effects) > 0 })...)
		}
	}
	v.cli.printTroubles(v.cli.errs, v.cli.errIsTerminal, troubles, health.Warning)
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
	return sortedKeys(hosts)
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

func (v *statusCmd) printApps(list []topology.AppStatus, verdicts health.Verdict) {
	t := newTable("APP", "KIND", "VERSION", "STATE", "READY", "WHY")

	grouped := v.project == "" && slices.ContainsFunc(list, func(st topology.AppStatus) bool { return st.Set != "" })
	if grouped {
		t.head = slices.Insert(t.head, len(t.head)-1, "PROJECT")
		list = slices.Clone(list)
		slices.SortStableFunc(list, func(a, b topology.AppStatus) int { return strings.Compare(a.Set, b.Set) })
	}
	selects := slices.ContainsFunc(list, func(st topology.AppStatus) bool { return statustext.Selected(st) != "" })
	if selects {
		t.head = slices.Insert(t.head, len(t.head)-1, "ROLES")
	}
	t.noTruncate = v.format.isWide()

	for _, st := range list {
		cells := []string{st.App, st.Kind, st.Version, string(st.State), fmt.Sprintf("%d/%d", st.Ready, st.Want)}
		if grouped {
			cells = append(cells, orDash(textfile.OneLine(st.Set)))
		}
		if selects {
			cells = append(cells, orDash(statustext.Selected(st)))
		}
		t.addRow(append(cells, textfile.OneLine(verdicts.Reason(st)))...)
	}
	v.cli.printTable(t)

	// Tell the user if automatic actions are suspended. Skip this for a mesh-wide status from the leader, whose list of
	// problems already says so.
	if frozen := frozenAppsNote(list); frozen != "" && (v.project != "" || !v.isFromLeader(list)) {
		fmt.Fprintln(v.cli.errs, v.cli.colour(v.cli.errIsTerminal, dim, frozen))
	}
	for _, st := range list {
		printNotes(v.cli, st.Notes)
		warnOfUndeclaredData(v.cli, st.Undeclared)
	}
	if v.format.isWide() {
		for _, st := range list {
			fmt.Fprintln(v.cli.out)
			v.cli.printTable(copyTable(st, true))
		}
	}
}

// hostNotes returns the problems of the hosts that have copies, each once.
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

func (v *statusCmd) printApp(st topology.AppStatus, verdict health.Verdict) {
	paint := v.cli.stateColourer(v.cli.outIsTerminal)
	line := fmt.Sprintf("%s  %s  version %s  %s  %d/%d ready", v.cli.colour(v.cli.outIsTerminal, bold, st.App), st.Kind, orDash(st.Version), paint(string(st.State)), st.Ready, st.Want)
	if st.Frozen {
		line += "  frozen"
	}
	if st.Why != "" && st.WhyCopy == "" { // a copy's reason is printed in that copy's row
		line += "  " + textfile.OneLine(st.Why)
	}
	fmt.Fprintln(v.cli.out, line)

	if needs := verdict.Needs(st); needs != "" {
		fmt.Fprintf(v.cli.out, "it %s (ganglion why %s)\n", needs, st.App)
	}
	if len(st.Copies) > 0 {
		v.cli.printTable(copyTable(st, v.format.isWide()))
	}
	if st.Service != nil {
		fmt.Fprintln(v.cli.out, serviceAddressText(st))
	}
	printRoutes(v.cli.out, st)
	if st.Live != nil {
		fmt.Fprintln(v.cli.out, textfile.OneLine(health.LiveLine(st.Live)))
		printLiveHolds(v.cli, st.Live.Holds)
	}
	if st.Group != nil {
		fmt.Fprintln(v.cli.out, statustext.Group(st.Group))
	}
	for _, d := range st.Data {
		fmt.Fprintln(v.cli.out, copyDataLine(d, time.Now()))
	}
	printNotes(v.cli, st.Notes)
	warnOfUndeclaredData(v.cli, st.Undeclared)
}

func copyTable(st topology.AppStatus, wide bool) *table {
	t := newTable("COPY", "HOST", "STATE", "READY", "SINCE", "PID", "RESTARTS", "PORTS", "WHY")
	own := slices.ContainsFunc(st.Copies, func(cp topology.CopyStatus) bool { return cp.Network == intent.NetworkOwn })
	switch {
	case wide:
		t.noTruncate = true
		t.head = append(slices.Clone(t.head[:8]), "ADDR", "VERSION", "WHY")
	case own:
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
		if wide || own {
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
func (v *statusCmd) followStatus(ctx context.Context) error {
	answers := v.cli.mesh().Watch(ctx, v.app)
	if v.local {
		answers = func(yield func([]topology.AppStatus, error) bool) {
			for yield(v.cli.readStatus(ctx, nil, v.app, true)) && sleep.For(ctx, time.Second) {
			}
		}
	}

	seen := changeTracker{}
	if err := v.printIfLeaderless(ctx, seen); err != nil {
		return err
	}

	for list, err := range answers {
		if err == nil {
			err = v.printUpdate(ctx, list, seen)
		}
		if err != nil && ctx.Err() == nil {
			return err
		}
	}
	return nil
}

// printIfLeaderless prints a possibly stale status if the mesh has no leader. Without it, --follow would show nothing until
// a leader is elected.
func (v *statusCmd) printIfLeaderless(ctx context.Context, seen changeTracker) error {
	if v.local {
		return nil
	}
	reads := v.cli.mesh().Stale()
	if _, _ = reads.Peers(ctx); reads.Leaderless == nil { // this read only detects a missing leader; the watch that follows reports errors
		return nil
	}

	list, _, err := reads.Apps(ctx, v.app)
	if err == nil {
		err = v.printUpdate(ctx, list, seen)
		v.cli.printNoLeaderWarning(reads.Leaderless)
	}
	return err
}

func (v *statusCmd) printUpdate(ctx context.Context, list []topology.AppStatus, seen changeTracker) error {
	list = v.filterByProject(list)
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
	case v.format.isJSON():
		for _, st := range append(updated, ended...) {
			if err := v.cli.printJSONLine(st); err != nil {
				return err
			}
		}
	case v.cli.outIsTerminal && (len(updated) > 0 || len(gone) > 0):
		fmt.Fprint(v.cli.out, "\x1b[H\x1b[2J")
		return v.printStatus(ctx, list)
	case len(updated) > 0 && v.app != "":
		return v.printStatus(ctx, updated)
	default:
		verdicts := health.Find(health.Input{Apps: list}, time.Now())
		for _, st := range updated {
			fmt.Fprintln(v.cli.out, strings.TrimSpace(fmt.Sprintf("%s  %s  %d/%d ready  %s", st.App, st.State, st.Ready, st.Want, textfile.OneLine(verdicts.Reason(st)))))
		}
		for _, st := range ended {
			fmt.Fprintln(v.cli.out, st.App+"  deleted")
		}
	}
	return nil
}

// forgetDeleted removes deleted apps from the tracker. It returns the last status of each, marked as stopped and without copies.
func (seen changeTracker) forgetDeleted(gone map[string]bool) (ended []topology.AppStatus) {
	for _, app := range sortedKeys(gone) {
		var st topology.AppStatus
		if json.Unmarshal([]byte(seen[app]), &st) == nil {
			st.State, st.Want, st.Ready, st.Why, st.Copies = topology.AppStopped, 0, 0, "", []topology.CopyStatus{}
			ended = append(ended, st)
		}
		delete(seen, app)
	}
	return ended
}

// changeTracker holds the JSON of the last value seen under each key, to detect changes.
type changeTracker map[string]string

func (seen changeTracker) recordIfChanged(key string, v any) bool {
	b, err := json.Marshal(v)
	if err != nil || seen[key] == string(b) {
		return false
	}
	seen[key] = string(b)
	return true
}
