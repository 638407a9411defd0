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
	return health.Find(in, time.Now()), in.Mesh
}

// printTroubles prints the troubles that have at least the given level, each with its effects below it.
func (c *cli) printTroubles(w io.Writer, terminal bool, list []health.Trouble, level health.Level) {
	line := func(indent string, t health.Trouble, remedy bool) {
		text := t.Text
		if t.Cause != "" && indent == "" {
			text += " Cause: " + t.Cause
		}
		if text = phrase.Sentences(text, t.Why); remedy {
			text = phrase.Sentences(text, phrase.Sentences(t.Advice, t.Command))
		}
		text = indent + strings.ToUpper(string(t.Level)) + ": " + phrase.Printable(text)
		fmt.Fprintln(w, c.colour(terminal && t.Level == health.Critical, red, text))
	}

	for _, t := range list {
		if t.Level.AtLeast(level) {
			line("", t, true)
			for _, effect := range t.Effects {
				line("  ", effect, effect.Command != t.Command)
			}
		}
	}
}

// checkTroubles carries out status --check: it prints the troubles of the selected apps or of the mesh, and fails if one
// has at least the requested level.
func (v *statusCmd) checkTroubles(ctx context.Context) error {
	level := health.Level(v.level)
	switch {
	case level != health.Critical && level != health.Warning:
		return usagef("status --check=%s: want critical or warning", v.level)
	case v.follow || v.local:
		return usagef("status --check: it takes neither --follow nor --local")
	}

	var apps []string
	if v.app != "" {
		apps = []string{v.app}
	} else if v.project != "" {
		all, _, err := v.cli.mesh().Stale().Apps(ctx, "")
		if err != nil {
			return err
		}
		for _, st := range v.filterByProject(all) {
			apps = append(apps, st.App)
		}
	}

	list, err := v.cli.mesh().Troubles(ctx, apps...)
	if err != nil {
		return err
	}

	if v.format.isJSON() {
		err = v.cli.printJSON(list)
	} else {
		v.cli.printTroubles(v.cli.out, v.cli.outIsTerminal, list, level)
	}
	if err == nil && health.Worst(list).AtLeast(level) {
		return &exitError{code: exitFailed}
	}
	return err
}
