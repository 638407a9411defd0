package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// maintenanceCmd plans, begins, follows and cancels a reboot or an upgrade of hosts.
type maintenanceCmd struct {
	cli                         *cli
	req                         api.MaintenanceRequest
	yes, dryRun, detach, cancel bool
	timeout                     time.Duration
	prepare                     func(context.Context) error // optional step between the user's confirmation and the start, such as an upload
}

// newMaintenanceCmd adds the flags that reboot and upgrade share to cmd, and returns the struct that holds their values.
func newMaintenanceCmd(c *cli, cmd *cobra.Command, step topology.MaintenanceStep) *maintenanceCmd {
	m := &maintenanceCmd{cli: c, req: api.MaintenanceRequest{Step: step}}
	cmd.Flags().BoolVar(&m.yes, "yes", false, "do not ask")
	cmd.Flags().BoolVar(&m.dryRun, "dry-run", false, "show the plan, and change nothing")
	cmd.Flags().BoolVar(&m.detach, "detach", false, "return when the leader has taken it up")
	cmd.Flags().BoolVar(&m.cancel, "cancel", false, "end the "+string(step)+" that is under way, or dismiss one that failed")
	durationFlag(cmd, &m.timeout, "timeout", state.DefaultMaintenanceTimeout, "how long each phase of a host may take")
	return m
}

// planAndStart shows the plan of a reboot or upgrade, asks for confirmation, starts it and follows it. If the same request
// is already under way, it follows that instead.
func (m *maintenanceCmd) planAndStart(ctx context.Context) error {
	step := string(m.req.Step)
	if m.cancel {
		return usagef("%s: --cancel takes no arguments", step)
	}
	if st, err := m.cli.mesh().Maintenance(ctx); err == nil && m.isAlreadyRunning(ctx, st) && !m.dryRun {
		fmt.Fprintf(m.cli.errs, "This %s is under way already.\n", step)
		return m.followProgress(ctx, st.ID)
	}

	m.req.Timeout, m.req.DryRun = intent.Duration(m.timeout), true
	plan, err := m.cli.mesh().Maintain(ctx, m.req)
	if err != nil {
		return err
	}
	if m.printPlan(plan); m.dryRun {
		return nil
	}

	m.req.All, m.req.Hosts, m.req.DryRun = false, nil, false // request exactly the planned hosts, to exclude any that join meanwhile
	for _, h := range plan.Hosts {
		m.req.Hosts = append(m.req.Hosts, h.Host)
	}
	if err := m.cli.confirm(m.yes, step, fmt.Sprintf("Begin the %s of %s?", step, strings.Join(m.req.Hosts, ", "))); err != nil {
		return err
	}

	if m.prepare != nil {
		if err := m.prepare(ctx); err != nil {
			return err
		}
	}
	if plan, err = m.cli.mesh().Maintain(ctx, m.req); err != nil {
		return err
	}
	return m.followProgress(ctx, plan.ID)
}

// isAlreadyRunning reports whether the maintenance under way covers everything that the request asks for.
func (m *maintenanceCmd) isAlreadyRunning(ctx context.Context, st topology.MaintenanceStatus) bool {
	if !st.Active() || st.Step != m.req.Step || st.Version != m.req.Version {
		return false
	}
	missing := func(host string) bool { return !slices.Contains(st.Pending, host) && !slices.Contains(st.Done, host) }
	if !m.req.All {
		return !slices.ContainsFunc(m.req.Hosts, missing)
	}
	hosts, err := m.cli.mesh().Hosts(ctx)
	return err == nil && !slices.ContainsFunc(hosts, func(h api.Host) bool { return missing(h.Name) })
}

// followOrCancel follows the last reboot or upgrade, or cancels it with --cancel. usage is the hint on how to start one.
func (m *maintenanceCmd) followOrCancel(ctx context.Context, usage string) error {
	st, err := m.cli.mesh().Maintenance(ctx)
	switch {
	case err != nil:
		return err
	case m.cancel && (st.Step != m.req.Step || !st.IsActiveOrFailed()):
		return fmt.Errorf("%s --cancel: no %[1]s is under way", m.req.Step)
	case m.cancel:
		if st, err = m.cli.mesh().CancelMaintenance(ctx); err == nil {
			fmt.Fprintln(m.cli.out, textfile.OneLine(st.String()))
		}
		return err
	case st.Step != m.req.Step || m.yes || m.dryRun:
		return usagef("%s: %s", m.req.Step, usage)
	}
	return m.followProgress(ctx, st.ID)
}

func (m *maintenanceCmd) printPlan(plan topology.MaintenancePlan) {
	t := newTable("HOST", "MOVES AWAY", "IS DOWN MEANWHILE")
	if m.req.Step == topology.StepUpgrade {
		t = newTable("HOST", "FROM", "TO")
	}
	t.noTruncate = true
	for _, h := range plan.Hosts {
		if m.req.Step == topology.StepUpgrade {
			t.addRow(h.Host, textfile.QuoteArgForMessage(orDash(h.Version)), textfile.QuoteArgForMessage(m.req.Version))
		} else {
			t.addRow(h.Host, copyKeysText(h.Moves), copyKeysText(h.Stops))
		}
	}
	m.cli.printTable(t)

	for _, h := range plan.Hosts {
		if h.OnlyVoter {
			fmt.Fprintf(m.cli.out, "%s is the only voter: while it is away, nothing can be changed, and singletons stop on all hosts.\n", h.Host)
		}
	}
}

func copyKeysText(keys []topology.CopyKey) string {
	return orDash(strings.Join(copyKeyStrings(keys), " "))
}

func copyKeyStrings(keys []topology.CopyKey) []string {
	names := make([]string, len(keys))
	for i, key := range keys {
		names[i] = key.String()
	}
	return names
}

// followProgress prints a line for each phase of a host until the maintenance ends.
func (m *maintenanceCmd) followProgress(ctx context.Context, id uint64) error {
	step := m.req.Step
	if m.detach {
		fmt.Fprintf(m.cli.out, "The %s is under way; ganglion %[1]s follows it.\n", step)
		return nil
	}

	said := map[string]bool{}
	say := func(host string, phase topology.HostPhase) {
		if line := host + ": " + hostPhaseText(step, phase); phase != "" && !said[line] {
			said[line] = true
			m.cli.showProgress("")
			fmt.Fprintln(m.cli.out, line)
		}
	}

	st, err := m.cli.mesh().FollowMaintenance(ctx, id, m.timeout, func(st topology.MaintenanceStatus) {
		for _, host := range st.Done {
			say(host, topology.HostFinished)
		}
		if st.Active() {
			say(st.Host, st.Phase)
		}
	})

	switch {
	case err != nil:
		return fmt.Errorf("follow the %s: %w; the leader goes on with it: ganglion %[1]s follows it again, and ganglion %[1]s --cancel ends it", step, err)
	case st.Outcome == topology.MaintenanceDone:
		fmt.Fprintln(m.cli.out, st)
		return nil
	}
	return errors.New(textfile.OneLine(st.String() + "; " + troubles.MaintenanceAdvice(st)))
}

func hostPhaseText(step topology.MaintenanceStep, phase topology.HostPhase) string {
	switch {
	case phase == topology.HostMoving:
		return "moving copies away"
	case phase == topology.HostStopping:
		return "stopping the copies that stay"
	case phase == topology.HostOrdered && step == topology.StepReboot:
		return "rebooting"
	case phase == topology.HostOrdered:
		return "installing"
	case phase == topology.HostReturning:
		return "back; waiting until all is well"
	}
	return "done"
}

// printMaintenance notes a reboot or an upgrade that is under way or has failed.
func printMaintenance(c *cli, st topology.MaintenanceStatus) {
	if !st.IsActiveOrFailed() {
		return
	}
	line := "The " + st.String()
	if !st.Active() {
		line += "; " + troubles.MaintenanceAdvice(st)
	}
	fmt.Fprintln(c.errs, c.colour(c.errIsTerminal, dim, textfile.OneLine(line)))
}
