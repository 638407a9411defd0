package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/workload/signature"
)

// errChanges ends a plan that found changes. It prints nothing.
var errChanges = errors.New("")

func planCommand(c *cli) *cobra.Command {
	var req api.ApplyRequest
	var from string
	cmd := &cobra.Command{
		Use: "plan [PATH]", Short: "Show what apply, or the loss or drain of hosts, would change",
		Long: `Shows the changes of apply PATH as a diff. With --lose and --drain it shows the
effect of losing or draining hosts: the copies that would move, find no place or
be down, and the capacity left on each host. PATH and these flags can be
combined. Nothing is changed.

The plan simulates the leader's decisions until the mesh is steady. It assumes
that live hosts follow their assignments and that new copies are healthy. With
--from FILE it plans for the mesh in a file of snapshot save, and needs no agent.

Where signatures of packages are required, it looks for those that apply would
bring, and says which packages would be refused.

Exit code: 0 nothing would change, 2 something would, 1 error, or apply would be
refused.`,
		Args: args(cobra.MaximumNArgs(1)),
	}
	cmd.Flags().StringArrayVar(&req.Lose, "lose", nil, "as if this host were lost (repeatable)")
	cmd.Flags().StringArrayVar(&req.Drain, "drain", nil, "as if this host were drained (repeatable)")
	cmd.Flags().StringVar(&req.Set, "set", "", "as for apply")
	cmd.Flags().BoolVar(&req.Prune, "prune", false, "as for apply")
	cmd.Flags().StringVar(&from, "from", "", "plan for the mesh in this file of snapshot save, with no agent")
	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return showPlan(cmd.Context(), c, req, args, from, f) }
	return cmd
}

// showPlan prints a preview, and ends with an exitError if something would change.
func showPlan(ctx context.Context, c *cli, req api.ApplyRequest, args []string, from string, f *format) error {
	preview, err := makePlan(ctx, c, req, args, from, f)
	if err != nil {
		return err
	}
	if f.json() {
		err = c.printJSON(preview)
	} else {
		printPreview(c, preview, len(req.Lose)+len(req.Drain) > 0, f.wide())
	}
	switch {
	case err != nil:
	case len(preview.Refused) > 0:
		err = refusedError(preview.Refused)
	case changes(preview, req):
		err = &exitError{exitChanges, errChanges}
	}
	return err
}

// changes reports whether the request would change anything.
func changes(p topology.Preview, req api.ApplyRequest) bool {
	if len(p.Changes)+len(p.Moves) > 0 {
		return true
	}
	hosts := len(req.Lose)+len(req.Drain) > 0
	return hosts && (len(p.Unplaced)+len(p.Placed)+len(p.Ended)+len(p.Stops)+len(p.Down) > 0 || p.IfRemoved != nil || p.Held != "")
}

// makePlan asks the leader for a preview, or finds it itself in a snapshot.
func makePlan(ctx context.Context, c *cli, req api.ApplyRequest, args []string, from string, f *format) (topology.Preview, error) {
	preview := topology.Preview{}
	if len(args) == 0 && len(req.Lose)+len(req.Drain) == 0 {
		return preview, usagef("plan: name what to plan: PATH, --lose HOST or --drain HOST")
	}
	if err := checkSet("plan", req.Set, req.Prune); err != nil {
		return preview, err
	}
	for _, host := range append(append([]string{}, req.Lose...), req.Drain...) {
		if err := checkName("plan", host); err != nil {
			return preview, err
		}
	}
	packages := &packageSet{}
	if len(args) == 1 {
		var err error
		if req.Intents, err = readIntents(ctx, c, args[0]); err != nil {
			return preview, err
		}
		if req.Prune {
			if err := checkDeclares("plan", args[0], req.Intents, true); err != nil {
				return preview, err
			}
		}
		if packages, err = pack(ctx, c, &req.Intents, args[0]); err != nil { // for the digests and the signatures
			return preview, err
		}
		defer packages.close()
		if from == "" {
			if err := packages.keepLegacy(ctx, &req.Intents); err != nil {
				return preview, fmt.Errorf("plan: %w", err)
			}
		}
		if err := planImages(ctx, c, &req.Intents, args[0], from, f); err != nil {
			return preview, err
		}
	}
	var err error
	var keys []signature.Key
	if from != "" {
		preview, keys, err = planFrom(c, from, req)
	} else if err = c.post(ctx, "/v1/plan", req, &preview); err == nil && len(preview.Refused) > 0 {
		keys, err = keysOfMesh(ctx, c)
	}
	if err == nil && len(preview.Refused) > 0 {
		preview.Refused, err = packages.stillRefused(ctx, preview.Refused, keys, from == "")
	}
	// An agent of another release may omit some lists.
	emptyIfNil(&preview.Changes)
	emptyIfNil(&preview.Moves)
	emptyIfNil(&preview.Unplaced)
	emptyIfNil(&preview.Placed)
	emptyIfNil(&preview.Ended)
	emptyIfNil(&preview.Down)
	emptyIfNil(&preview.Capacity)
	return preview, err
}

// planImages resolves the images of in as apply would, and prints those that have changed.
func planImages(ctx context.Context, c *cli, in *intent.Intents, path, from string, f *format) (err error) {
	images := &imageSet{cli: c, path: path}
	if from == "" {
		images, err = resolveImages(ctx, c, in, path)
	} else if hasImages(*in) {
		var b topology.Backup
		if b, err = readBackup(c, from); err == nil {
			images.mesh = api.ImagesOf(b.State, b.Seen)
			err = images.resolve(ctx, in, func(intent.Run) bool { return true })
		}
	}
	if err != nil {
		return err
	}
	if images.close(); !f.json() {
		images.printMoved(c.out)
	}
	return nil
}

// planFrom computes the leader's preview for the mesh in a snapshot file. It also returns
// the keys that this mesh trusts.
func planFrom(c *cli, path string, req api.ApplyRequest) (topology.Preview, []signature.Key, error) {
	in, err := api.CheckIntents(req.Intents)
	if err != nil {
		return topology.Preview{}, nil, err
	}
	b, err := readBackup(c, path)
	if err != nil {
		return topology.Preview{}, nil, err
	}
	what, err := req.WhatIf(b.State.ExplicitDays(in), b.Voters)
	if err != nil {
		return topology.Preview{}, nil, err
	}
	p := topology.Plan(b.State, b.Seen, what)
	if p.Err != nil {
		return p, nil, fmt.Errorf("plan from %s: %w", path, p.Err)
	}
	p.Warnings = api.UnknownLabels(in, b.Seen)
	fmt.Fprintf(c.errs, "as of %s\n", describeBackup(path, b))
	var lines []string
	for _, k := range b.State.Signing().Keys {
		lines = append(lines, k.Key)
	}
	return p, trustedKeys(lines), nil
}

// emptyIfNil replaces a nil list by an empty one, so that scripts never see null.
func emptyIfNil[T any](list *[]T) {
	if *list == nil {
		*list = []T{}
	}
}
