package cli

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/mitchellh/go-wordwrap"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// assessHealth finds the troubles of the given apps, of the hosts and of the mesh. It leaves out the hosts or the mesh if
// the leader does not return them in time.
func (c *cli) assessHealth(ctx context.Context, apps []topology.AppStatus) (troubles.Verdict, api.Mesh) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	in, mesh := troubles.Input{Apps: apps}, c.mesh()
	var reads sync.WaitGroup
	reads.Go(func() { in.Mesh, _ = mesh.Mesh(ctx) })
	if c.sshDest != "" { // a second connection would start another session there
		reads.Wait()
	}
	in.Hosts, _ = mesh.Hosts(ctx)
	reads.Wait()
	return troubles.Diagnose(in, time.Now()), in.Mesh
}

// printTroubles prints the troubles that have at least the given level, each with its effects below it. Effects do not repeat a
// command.
func (c *cli) printTroubles(w io.Writer, terminal bool, found []troubles.Trouble, minLevel troubles.Level) {
	columns := 0
	if terminal {
		columns = c.terminalWidth()
	}
	show := func(indent string, t troubles.Trouble) {
		fmt.Fprintln(w, c.colour(terminal && t.Level == troubles.Critical, red, formatTrouble(t, indent, columns)))
	}

	for _, t := range found {
		if !t.Level.AtLeast(minLevel) {
			continue
		}
		show("", t)
		advised := map[string]bool{t.Command: true}
		for _, effect := range t.Effects {
			if effect.Cause = ""; advised[effect.Command] {
				effect.Advice, effect.Command = "", ""
			} else if effect.Command != "" {
				advised[effect.Command] = true
			}
			show("  ", effect)
		}
	}
}

// formatTrouble returns a trouble as one line. If that is wider than a terminal, it wraps the text, and puts the command on a
// line of its own, so that it can be copied. columns is 0 without a terminal.
func formatTrouble(t troubles.Trouble, indent string, columns int) string {
	text := strings.ToUpper(string(t.Level)) + ": " + t.Text
	if t.Cause != "" {
		text += " Cause: " + t.Cause
	}
	text, command := phrase.Printable(phrase.JoinSentences(phrase.JoinSentences(text, t.Why), t.Advice)), phrase.Printable(t.Command)

	const minColumns = 40
	if line := indent + phrase.JoinSentences(text, command); columns < minColumns || len(line) <= columns {
		return line
	}
	next := indent + "    "
	text = wordwrap.WrapString(text, uint(columns-len(next)))
	if command != "" {
		text += "\n" + command
	}
	return indent + strings.ReplaceAll(text, "\n", "\n"+next)
}

// checkTroubles carries out status --check: it prints the troubles of the selected apps or of the mesh, and fails if one
// has at least the requested level.
func (c *statusCmd) checkTroubles(ctx context.Context) error {
	level := troubles.Level(c.level)
	switch {
	case level != troubles.Critical && level != troubles.Warning:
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
	if err == nil && troubles.Worst(list).AtLeast(level) {
		return &exitError{code: exitFailed}
	}
	return err
}
