package cli

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/health"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
)

// assessHealth finds the troubles of the given apps, of the hosts and of the mesh. It leaves out the hosts or the mesh if
// the leader does not return them in time.
func (c *cli) assessHealth(ctx context.Context, apps []topology.AppStatus) (health.Verdict, api.Mesh) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	in := health.Input{Apps: apps}
	in.Mesh, _ = c.mesh().Mesh(ctx)
	in.Hosts, _ = c.mesh().Hosts(ctx)
	return health.Diagnose(in, time.Now()), in.Mesh
}

// printTroubles prints the troubles that have at least the given level, each with its effects below it.
func (c *cli) printTroubles(w io.Writer, terminal bool, problems []health.Trouble, minLevel health.Level) {
	line := func(indent string, t health.Trouble, remedy bool) {
		text := t.Text
		if t.Cause != "" && indent == "" {
			text += " Cause: " + t.Cause
		}
		if text = phrase.JoinSentences(text, t.Why); remedy {
			text = phrase.JoinSentences(text, phrase.JoinSentences(t.Advice, t.Command))
		}
		text = indent + strings.ToUpper(string(t.Level)) + ": " + phrase.Printable(text)
		fmt.Fprintln(w, c.colour(terminal && t.Level == health.Critical, red, text))
	}

	for _, t := range problems {
		if t.Level.AtLeast(minLevel) {
			line("", t, true)
			for _, effect := range t.Effects {
				line("  ", effect, effect.Command != t.Command)
			}
		}
	}
}

// checkTroubles carries out status --check: it prints the troubles of the selected apps or of the mesh, and fails if one
// has at least the requested level.
func (c *statusCmd) checkTroubles(ctx context.Context) error {
	level := health.Level(c.level)
	switch {
	case level != health.Critical && level != health.Warning:
		return usagef("status --check=%s: want critical or warning", c.level)
	case c.follow || c.local:
		return usagef("status --check: it takes neither --follow nor --local")
	}

	var apps []string
	if c.app != "" {
		apps = []string{c.app}
	} else if c.project != "" {
		all, _, err := c.cli.mesh().Stale().Apps(ctx, "")
		if err != nil {
			return err
		}
		for _, st := range c.filterByProject(all) {
			apps = append(apps, st.App)
		}
	}

	list, err := c.cli.mesh().Troubles(ctx, apps...)
	if err != nil {
		return err
	}

	if c.format.isJSON() {
		err = c.cli.printJSON(list)
	} else {
		c.cli.printTroubles(c.cli.out, c.cli.outIsTerminal, list, level)
	}
	if err == nil && health.Worst(list).AtLeast(level) {
		return &exitError{code: exitFailed}
	}
	return err
}
