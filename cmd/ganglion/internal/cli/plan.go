package cli

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/dashboard/overview"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
)

// errChanges signals that a plan or diff found changes. Its text is empty, so that only the exit code shows it.
var errChanges = errors.New("")

// planRequest holds the flags of plan that describe the apply or the scenario.
type planRequest struct {
	api.ApplyRequest
	keptData     bool
	onlyCompares bool // a risk is a difference like any other
}

func planCommand(c *cli) *cobra.Command {
	var req planRequest
	var from, at string
	var live, verbose bool
	var source sourceFlags
	cmd := &cobra.Command{
		Use: "plan [PATH…]", Short: "Show what apply, or the loss or drain of hosts, would change",
		Long: `Shows the changes of apply PATH as a diff. With --lose and --drain it shows the
effect of losing or draining hosts: the copies that would move, find no place or
be down, and the capacity left on each host. PATH and these flags can be
combined. Nothing in the mesh is changed. An image with run.build is built on this
machine, to see whether it differs. -o wide lists the capacity of unchanged hosts too.
Like apply, it hides the values of env, commands and variables without --verbose.

With --lose it also says how much each copy with volumes would lose, and how it
would start again from its mirror or its backup.

The plan simulates the leader's decisions until the mesh is steady. It assumes
that live hosts follow their assignments and that new copies are healthy. With
--from FILE it plans for the mesh in a file of snapshot save, and needs no agent.

With --live it runs the live program in PATH on the rehearsed mesh, again and again,
until its output stays the same. With --at the program sees another time.

Where signatures of packages are required, it looks for those that apply would
bring, and says which packages would be refused.

Exit code: 0 nothing would change, 2 something would, 1 error, or apply would be
refused. Give plan the --accept, --yes and --kept-data that apply will get.`,
	}

	cmd.Flags().StringArrayVar(&req.Lose, "lose", nil, "as if this host were lost (repeatable)")
	cmd.Flags().StringArrayVar(&req.Drain, "drain", nil, "as if this host were drained (repeatable)")
	source.addApplyFlags(cmd)
	cmd.Flags().BoolVar(&req.Prune, "prune", false, "as for apply")
	cmd.Flags().BoolVar(&req.PartVolumes, "yes", false, "as for apply")
	cmd.Flags().BoolVar(&req.keptData, "kept-data", false, "as for apply")
	cmd.Flags().BoolVar(&live, "live", false, "as for apply")
	cmd.Flags().StringVar(&from, "from", "", "plan for the mesh in this file of snapshot save, with no agent")
	cmd.Flags().StringVar(&at, "at", "", "with --live: as if it were this time, such as 22:00 or '2026-03-01 12:00'")
	addVerboseFlag(cmd, &verbose)
	f := formatFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		path, err := source.firstPath("plan", args)
		if err != nil {
			return err
		}
		if req.Set, args = source.Set, nil; path != "" {
			args = []string{path}
		}

		if !verbose {
			c.hideValues()
		}
		if !live && at != "" {
			return usagef("plan: --at needs --live, because only a live program reads the time")
		}
		if !live {
			return showPlan(cmd.Context(), c, req, source.LoadOptions, args, from, f)
		}
		if err := source.checkLiveProgramFlags("plan"); err != nil {
			return err
		}
		return dryRunLiveProgram(cmd.Context(), c, req.ApplyRequest, source.Pull, args, from, at, f)
	}
	return cmd
}

// showPlan prints a preview, and ends with an exitError if something would change.
func showPlan(ctx context.Context, c *cli, req planRequest, o client.LoadOptions, args []string, snapshotFile string, f *outputFormat) error {
	preview, err := makePlan(ctx, c, req, o, args, snapshotFile, f)
	if err != nil {
		return err
	}

	var loss overview.WhatIf
	if len(req.Lose) > 0 && snapshotFile == "" {
		if apps, err := c.mesh().Apps(ctx); err == nil { // on error, print the plan without the estimate of data loss
			loss = overview.DescribeHostLoss(apps, req.Lose, preview, time.Now())
		}
	}

	if f.isJSON() {
		shown := planJSON{preview, loss.Losses}
		shown.Changes = c.values.hideInChanges(preview.Changes)
		err = c.printJSON(shown)
	} else {
		printPreview(c, preview, len(req.Lose)+len(req.Drain) > 0, f.isWide())
		for _, l := range loss.Losses {
			fmt.Fprintln(c.out, phrase.Printable(strings.TrimSpace(l.Text+" "+l.Command)))
		}
		if loss.Text != "" && len(args)+len(req.Drain) == 0 {
			fmt.Fprintln(c.out, loss.Text) // the same summary as the dashboard shows
		} else if preview.Frozen != nil {
			fmt.Fprintln(c.out, phrase.Printable(preview.Frozen.String()))
		}
	}

	switch {
	case err != nil:
	case len(preview.Refused) > 0:
		err = refusedError(preview.Refused)
	case !req.onlyCompares && len(preview.Changes) > 0 && len(api.RefusedRisks(preview.Risks)) > 0:
		err = fmt.Errorf("plan: apply would be refused and change nothing; to go on anyway, say %s", api.AcceptFlag(api.RefusedRisks(preview.Risks)...))
	case wouldChange(preview, req.ApplyRequest):
		err = &exitError{exitChanges, errChanges}
	}
	return err
}

// planJSON is the output of plan -o json.
type planJSON struct {
	topology.Preview
	Losses []overview.DataLoss `json:"losses,omitempty"`
}

// wouldChange reports whether a previewed request would change anything.
func wouldChange(p topology.Preview, req api.ApplyRequest) bool {
	if len(p.Changes)+len(p.Moves) > 0 {
		return true
	}
	hosts := len(req.Lose)+len(req.Drain) > 0
	return hosts && (len(p.Unplaced)+len(p.Placed)+len(p.Ended)+len(p.Stops)+len(p.Down) > 0 || p.IfRemoved != nil || p.Held != "")
}

// makePlan asks the leader for a preview, or with --from computes one locally from a snapshot.
func makePlan(
	ctx context.Context, c *cli, req planRequest, o client.LoadOptions, args []string, snapshotFile string, f *outputFormat,
) (topology.Preview, error) {
	preview := topology.Preview{}
	if len(args) == 0 && len(req.Lose)+len(req.Drain) == 0 {
		return preview, usagef("plan: name what to plan: PATH, --lose HOST or --drain HOST")
	}
	for _, host := range append(append([]string{}, req.Lose...), req.Drain...) {
		if err := checkName("plan", host); err != nil {
			return preview, err
		}
	}

	var b state.Backup
	var err error
	if snapshotFile != "" {
		if b, o.From, err = readSnapshot(c, snapshotFile); err != nil {
			return preview, err
		}
	}

	d := client.Declaration{Set: o.Set}
	if len(args) == 1 {
		o.Project.AllMounts = true
		o.Project.Prune = req.Prune
		d, err = c.mesh().LoadWith(ctx, args[0], o)
	}
	d.Prune, d.PartVolumes, d.KeptData = req.Prune, req.PartVolumes, req.keptData
	if err = cmp.Or(err, checkPrune("plan", d)); err != nil {
		return preview, err
	}
	c.maskVariablesOf(d)
	noteDroppedApps(c, d)

	c.pushLog = c.outUnlessJSON(f)
	scenario := client.WhatIf{Lose: req.Lose, Drain: req.Drain}
	if snapshotFile == "" {
		preview, err = c.mesh().Plan(ctx, d, scenario)
		annotateIgnoredDeletions(d.Intents, preview.Packages)
		return preview, err
	}
	if preview, err = c.mesh().PlanFrom(ctx, bytes.NewReader(o.From), d, scenario); preview.Err != nil {
		return preview, fmt.Errorf("plan from %s: %w", snapshotFile, err)
	} else if err == nil {
		fmt.Fprintf(c.errs, "as of %s\n", summariseSnapshot(snapshotFile, b))
	}
	return preview, err
}

// refusedError returns the error of a plan whose apply would be refused.
func refusedError(list []topology.Refusal) error {
	more := ""
	if n := len(list) - 1; n > 0 {
		more = fmt.Sprintf(" (and %d more)", n)
	}
	return fmt.Errorf("plan: apply would be refused and change nothing: app %s: %s%s", list[0].App, list[0].Reason, more)
}
