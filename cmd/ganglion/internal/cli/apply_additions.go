package cli

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// printAdditions prints one line for each new declaration, and returns the other changes. The user has just written the
// fields of a new declaration, so a list of them says little.
func printAdditions(c *cli, intents intent.Intents, changes []intent.Change) (others []intent.Change) {
	for _, ch := range changes {
		if ch.Op != intent.OpAdd {
			others = append(others, ch)
			continue
		}
		line := fmt.Sprintf("%s %s %s", c.colour(true, green, "+"), ch.Kind, c.colour(true, bold, ch.Name))
		i := slices.IndexFunc(intents.Apps, func(app intent.App) bool { return app.Name == ch.Name })
		if ch.Kind == intent.ChangeApp && i >= 0 {
			line += ": " + textfile.Escaped(c.values.mask(summarizeApp(intents.Apps[i])))
		}
		fmt.Fprintln(c.out, line)
	}
	return others
}

// summarizeApp says in one line what an app runs, how it is reached, and what it stores.
func summarizeApp(app intent.App) string {
	program, _, _ := strings.Cut(app.Run.Image, "@")
	if len(app.Run.Command) > 0 {
		program = cmp.Or(program, app.Run.Command[0])
	}
	parts := []string{describeCopies(app) + " of " + cmp.Or(program, "an image")}

	var routes, reflexes []string
	for _, route := range app.Routes {
		routes = append(routes, route.Name+strings.TrimSuffix(route.Path, "/"))
	}
	for _, reflex := range app.Reflexes {
		reflexes = append(reflexes, reflex.Name)
	}
	list := func(one, many string, names []string) {
		if len(names) > 0 {
			parts = append(parts, phrase.Plural(len(names), one, many)+" "+strings.Join(names, ", "))
		}
	}
	list("port", "ports", slices.Sorted(maps.Keys(app.Ports)))
	list("route", "routes", routes)
	list("volume", "volumes", slices.Sorted(maps.Keys(app.Volumes)))
	list("secret", "secrets", slices.Sorted(maps.Keys(app.Secrets)))
	list("reflex", "reflexes", reflexes)
	return strings.Join(parts, "; ")
}

func describeCopies(app intent.App) string {
	switch {
	case app.Schedule != "":
		return "scheduled runs"
	case app.Once:
		return "one run"
	case app.PerHost:
		return "on each host a copy"
	case app.Count == nil:
		return "1 copy"
	}
	return phrase.Count(*app.Count, "copy", "copies")
}
