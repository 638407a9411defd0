package cli

import (
	"context"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/hcl"
)

// showCmd holds the flags of one run of ganglion show.
type showCmd struct {
	cli     *cli
	version string
	set     string
	format  *outputFormat
}

func showCommand(c *cli) *cobra.Command {
	s := &showCmd{cli: c}
	cmd := &cobra.Command{
		Use:   "show [APP | PROJECT | reflex/NAME | sense/NAME | backup_target/NAME | notify/NAME | host/NAME]",
		Short: "Print declarations as a file that apply accepts",
		Long: `Prints the present declaration of an app, a project, a sense, a backup target,
or a reflex outside of apps. Without a name it prints all declarations. The output is
HCL, or JSON with -o json, and apply accepts it unchanged. Fields with default values
and comments are left out. Split an output of more than 1 MiB before you apply it.

The values of run.env are printed as they were declared; those of secrets never are.`,
		Example: "  ganglion show web >web.hcl\n  ganglion show web --version 1f0e9a7c52d3",
		Args:    checkArgs(cobra.MaximumNArgs(1)),
	}

	cmd.Flags().StringVar(&s.version, "version", "", "a version of ganglion history APP")
	cmd.Flags().StringVar(&s.set, "set", "", "only the declarations applied with this --set")
	s.format = formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return c.runWithStaleReads(func(reads *client.Stale) error { return s.run(cmd.Context(), reads, strings.Join(args, "")) })
	}
	return cmd
}

func (s *showCmd) run(ctx context.Context, staleReader *client.Stale, name string) error {
	switch {
	case name == "" && s.version != "":
		return usagef("show --version %s: name the app whose version it is", s.version)
	case name != "" && s.set != "":
		return usagef("show %s --set %s: name one or the other", name, s.set)
	case name != "":
		var err error
		if name, err = s.resolveArg(ctx, name); err != nil {
			return err
		}
	case s.set != "":
		if err := checkProjectName("show: set", s.set); err != nil {
			return err
		}
	}

	in, err := staleReader.Declared(ctx, client.Selection{Name: name, Version: s.version, Set: s.set})
	if err != nil {
		return err
	}

	if s.format.isJSON() {
		return s.cli.printJSON(in.WithoutDefaults())
	}
	if in.Empty() {
		fmt.Fprintln(s.cli.errs, "nothing is declared")
		return nil
	}

	text, err := hcl.Print(in)
	if err != nil {
		return fmt.Errorf("show: %w (ganglion show -o json)", err)
	}
	_, err = s.cli.out.Write(text)
	return err
}

// resolveArg resolves the argument of show to the name of an app or of another declaration, such as reflex/NAME. For a
// project it sets s.set and returns "".
func (s *showCmd) resolveArg(ctx context.Context, name string) (string, error) {
	if name == "host/"+intent.AllHosts {
		return name, nil
	}
	for _, kind := range []string{"host/", "reflex/", "sense/", "backup_target/", "notify/", "ingress/"} {
		if rest, ok := strings.CutPrefix(name, kind); ok {
			rest, err := parseNameInProject("show", rest)
			return kind + rest, err
		}
	}
	found, err := s.cli.resolveName(ctx, "show", name, s.version == "")
	s.set = found.project
	return found.app, found.requireWholeApp("show", name, err)
}

func diffCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "diff APP [VERSION [VERSION]] | PROJECT [N [N]] | PATH", Short: "Compare two versions of an app, or two releases of a project",
		Long: `Compares two versions of an app, in the format of apply. One VERSION is compared
with the present version. With none, the previous version is compared with the
present one. ganglion history APP lists the versions; the latest declaration of
each is used. For a project, it compares the apps of two releases in the same way.

A PATH, recognised by a dot or a slash in it, is compared with the mesh: the same as
ganglion plan PATH.

Exit code: 0 they are the same, 2 they differ, 1 error.`,
		Args: checkArgs(cobra.RangeArgs(1, 3)),
	}

	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		isProject := len(args) > 1 && strings.HasSuffix(args[0], "/") && !strings.Contains(args[0], ".") // as in "diff shop/ 3"
		if _, err := os.Stat(args[0]); err != nil && !isProject && strings.Count(args[0], "/") == 1 && !strings.Contains(args[0], ".") {
			if app, err := c.findApp(cmd.Context(), "diff", args[0]); err == nil { // the argument is PROJECT/SERVICE, not a file path
				args[0] = app
			}
		}
		if strings.ContainsAny(args[0], "./") && !isProject || args[0] == "-" {
			if len(args) > 1 {
				return usagef("diff: %s is a file, and is compared with the mesh alone: ganglion diff %s", args[0], args[0])
			}
			return showPlan(cmd.Context(), c, planRequest{onlyCompares: true}, client.LoadOptions{}, args, "", f)
		}

		changes, err := diffAppOrProject(cmd.Context(), c, args[0], args[1:])
		if err != nil {
			return err
		}

		if f.isJSON() {
			err = c.printJSON(changes)
		} else {
			printDifference(c, changes, c.mesh().CompareSources(cmd.Context(), changes)...)
		}
		if err == nil && len(changes) > 0 {
			err = &exitError{exitChanges, errChanges}
		}
		return err
	}
	return cmd
}

func printDifference(c *cli, changes []intent.Change, packages ...topology.PackageChange) {
	if len(changes) == 0 {
		fmt.Fprintln(c.out, "no difference")
		return
	}
	printChanges(c, changes, packages...)
}

// diffAppOrProject compares versions or releases. A project with one app also takes versions of that app.
func diffAppOrProject(ctx context.Context, c *cli, name string, args []string) ([]intent.Change, error) {
	s, err := c.selectApps(ctx, "diff", name)
	if err = s.requireWholeApp("diff", name, err); err != nil {
		return nil, err
	}
	switch {
	case s.project == "":
		return diffVersions(ctx, c, s.app, args)
	case len(s.apps) == 1 && len(args) > 0 && parseReleaseNumber(args[0]) == 0:
		return diffVersions(ctx, c, s.apps[0], args)
	}
	return diffReleases(ctx, c, s.project, args)
}

// diffVersions compares two versions of an app. The second defaults to the present
// version, and the first to the last different one before it.
func diffVersions(ctx context.Context, c *cli, app string, versions []string) ([]intent.Change, error) {
	if len(versions) == 0 {
		earlier, err := versionBefore(ctx, c, app)
		if err != nil {
			return nil, err
		}
		versions = []string{earlier}
	}
	if len(versions) == 1 {
		versions = append(versions, "")
	}

	var sides [2]intent.Intents
	for i, v := range versions {
		var err error
		if sides[i], err = c.mesh().Declared(ctx, client.Selection{Name: app, Version: v}); err != nil {
			return nil, err
		}
	}
	return intent.Diff(sides[0], sides[1]), nil
}

// versionBefore returns the last version of an app before the current one. If the current one is the first, that is the last
// version that was rolled back.
func versionBefore(ctx context.Context, c *cli, app string) (string, error) {
	list, err := c.mesh().History(ctx, app)
	if err != nil {
		return "", err
	}

	passed := ""
	for _, v := range list {
		if passed != "" && v.Version != passed {
			return v.Version, nil
		}
		if v.Current {
			passed = v.Version
		}
	}
	if len(list) > 0 && passed != "" && list[0].Version != passed {
		printNotes(c, []string{"the last change was the rollback from version " + list[0].Version})
		return list[0].Version, nil
	}
	return "", fmt.Errorf("diff %s: no version before the present one is on record (ganglion history %s)", app, app)
}
