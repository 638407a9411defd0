package cli

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// parseReleaseNumber returns the number of a release, or 0 for any other text. The name of a version may have only digits
// too, but has twelve.
func parseReleaseNumber(typed string) int {
	if number, err := strconv.Atoi(typed); err == nil && number > 0 && len(typed) < 10 {
		return number
	}
	return 0
}

// describeRelease returns the note of a release for a terminal, after the target of a rollback.
func describeRelease(r topology.Release) string {
	note := textfile.Escaped(r.Note)
	switch {
	case r.RollbackTo == 0:
		return note
	case note == "":
		return fmt.Sprintf("rollback to %d", r.RollbackTo)
	}
	return fmt.Sprintf("rollback to %d: %s", r.RollbackTo, note)
}

func showReleases(ctx context.Context, c *cli, project string, f *outputFormat) error {
	list, err := c.mesh().Releases(ctx, project)
	switch {
	case err != nil:
		return err
	case f.isJSON():
		return c.printJSON(list)
	case len(list) == 0:
		fmt.Fprintf(c.errs, "project %s has no recorded release yet; ganglion history APP lists the versions of an app\n", project)
		return nil
	}

	t := newTable("RELEASE", "APPLIED", "OUTCOME", "BY", "PACKAGES", "NOTE")
	t.noTruncate = f.isWide()
	for i, r := range list {
		number, applied, packages, note := strconv.Itoa(r.Number), "-", "kept", describeRelease(r.Release)
		if i == 0 {
			number += " *"
		}
		if r.Applied != nil {
			applied = r.Applied.Local().Format(time.DateTime)
		}
		if len(r.MissingPackages) > 0 {
			packages = "missing"
		}
		if r.Why != "" {
			note = textfile.OneLine(note + " (" + r.Why + ")")
		}
		t.addRow(number, applied, string(r.Outcome), orDash(textfile.OneLine(r.By)), packages, note)
	}
	c.printTable(t)
	return nil
}

// diffReleases compares two releases of a project. The second defaults to the present release, and the first to the one
// before it.
func diffReleases(ctx context.Context, c *cli, project string, typed []string) ([]intent.Change, error) {
	var numbers []int
	for _, arg := range typed {
		number := parseReleaseNumber(arg)
		if number == 0 {
			return nil, usagef("diff %s: %q is not the number of a release (ganglion history %[1]s)", project, arg)
		}
		numbers = append(numbers, number)
	}
	if len(numbers) < 2 {
		list, err := c.mesh().Releases(ctx, project)
		if err != nil {
			return nil, err
		}
		if len(numbers)+len(list) < 2 {
			return nil, fmt.Errorf("diff %s: no release before the present one is on record (ganglion history %[1]s)", project)
		}
		if len(numbers) == 0 {
			numbers = []int{list[1].Number}
		}
		numbers = append(numbers, list[0].Number)
	}

	var sides [2]intent.Intents
	for i, number := range numbers {
		var err error
		if sides[i], err = c.mesh().DeclaredInRelease(ctx, project, number); err != nil {
			return nil, err
		}
	}
	return intent.Diff(sides[0], sides[1]), nil
}

// printPresentRelease prints the release of the project that an app belongs to, if it has one.
func printPresentRelease(c *cli, st topology.AppStatus) {
	if r := st.Release; r.Number != 0 {
		fmt.Fprintf(c.out, "release %d of %s: %s%s\n", r.Number, st.Set, r.Outcome, noteSuffix(describeRelease(r)))
	}
}
