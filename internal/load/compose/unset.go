package compose

import (
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/load/compose/model"
)

// LostValue is a setting of a deployed app that loses its value, or a part of it, because a variable is not set now.
type LostValue struct {
	App     string
	Setting string // the name of an environment variable, or "its command"
}

// FindLostValues compares the converted apps with the deployed ones, in the settings that use a variable that is not set.
func FindLostValues(m *model.Project, deployed []DeployedApp, apps []intent.App) (lost []LostValue) {
	usesUnset := func(n *model.Node) bool { return n != nil && m.Blanks[n.Pos] }
	for _, app := range apps {
		i := slices.IndexFunc(deployed, func(d DeployedApp) bool { return d.Spec.Name == app.Name })
		if i < 0 {
			continue
		}
		before, source := deployed[i].Spec.Run, m.Root.Get("services", app.Service)
		for _, e := range source.Get("environment").All() {
			if usesUnset(e) && lacksText(before.Env[e.Key], app.Run.Env[e.Key]) {
				lost = append(lost, LostValue{app.Name, clip.Quoted(e.Key)})
			}
		}
		command := source.Get("command")
		if (usesUnset(command) || slices.ContainsFunc(command.All(), usesUnset)) && lacksText(strings.Join(before.Command, " "), strings.Join(app.Run.Command, " ")) {
			lost = append(lost, LostValue{app.Name, "its command"})
		}
	}
	return lost
}

// lacksText reports whether after is before with some of its text left out.
func lacksText(before, after string) bool {
	matched := 0
	for i := range len(before) {
		if matched < len(after) && before[i] == after[matched] {
			matched++
		}
	}
	return matched == len(after) && len(after) < len(before)
}
