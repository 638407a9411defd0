package cli

import (
	"cmp"
	"context"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
)

// This file resolves the arguments that name apps. A name is an app, or else a project, or else a
// service that only one project has. PROJECT/SERVICE and PROJECT/ are never ambiguous.

// selection is an app or a copy, or all apps of a project.
type selection struct {
	target
	project string
	apps    []string // of the project
	// namesake is set if the argument is an app, and also the name of a project with other apps.
	namesake bool
	set      string // of the app
}

// appsOf returns the apps of a set.
func appsOf(all []api.SetApp, set string) (apps []string) {
	for _, a := range all {
		if a.Set == set && set != "" {
			apps = append(apps, a.App)
		}
	}
	return apps
}

// lookUp resolves an argument. Without projects, it has to be one app or copy. The selection is
// empty if nothing has that name.
func lookUp(all []api.SetApp, what, typed string, projects bool) (selection, error) {
	name, n := typed, ""
	if i := strings.LastIndex(typed, "/"); i >= 0 && isNumber(typed[i+1:]) {
		name, n = typed[:i], typed[i+1:]
	}
	set, service, qualified := strings.Cut(name, "/")
	members := appsOf(all, set)
	if i := slices.IndexFunc(all, func(a api.SetApp) bool { return a.App == name }); i >= 0 {
		others := slices.ContainsFunc(members, func(app string) bool { return app != name })
		return selection{target: target{name, n}, namesake: others && n == "", set: all[i].Set}, nil
	}
	if len(members) > 0 && service == "" && n == "" && projects {
		return selection{project: set, apps: members}, nil
	}
	found := slices.DeleteFunc(slices.Clone(all), func(a api.SetApp) bool {
		if qualified {
			return a.Set != set || cmp.Or(a.Service, a.App) != service
		}
		return a.Service != name
	})
	if len(found) == 0 && service == "" && len(members) > 0 {
		found = slices.DeleteFunc(slices.Clone(all), func(a api.SetApp) bool { return a.Set != set })
	}
	switch {
	case len(found) == 1:
		return selection{target: target{found[0].App, n}, set: found[0].Set}, nil
	case len(found) > 1:
		return selection{}, usagef("%s: %s stands for several apps; name one: %s", what, name, candidates(found))
	case qualified && len(members) > 0:
		found = slices.DeleteFunc(slices.Clone(all), func(a api.SetApp) bool { return a.Set != set })
		return selection{}, api.Errorf(api.CodeNotFound, "%s: project %s has no service %s; it has %s", what, set, service, candidates(found))
	}
	return selection{}, nil
}

// candidates lists the first apps, in the form in which a user can name them.
func candidates(apps []api.SetApp) string {
	const most = 12
	var names []string
	for _, a := range apps[:min(len(apps), most)] {
		if a.Set == "" {
			names = append(names, a.App)
		} else {
			names = append(names, textfile.AsTyped(a.Set+"/"+cmp.Or(a.Service, a.App)))
		}
	}
	if len(apps) > most {
		names = append(names, "… (ganglion status)")
	}
	return strings.Join(names, ", ")
}

var resolvable = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^\w[\w.-]{0,127}(/|/\w[\w.-]{0,127}(/\d{1,9})?)?$`) })

// resolve looks an argument up in the mesh. If that gives nothing, as with a leader of an earlier
// release, it is taken for an app, so that the command itself reports what is wrong.
func (c *cli) resolve(ctx context.Context, what, typed string, projects bool) (selection, error) {
	var s selection
	if resolvable().MatchString(typed) {
		// The name of an app must not wait for an election.
		sets, err := c.mesh().Local().Sets(ctx)
		if s, _ = lookUp(sets.Apps, what, typed, projects); err == nil && len(sets.Apps) > 0 && (s.app == "" || s.String() != typed) {
			sets, _ = c.mesh().Stale().Sets(ctx)
			if s, err = lookUp(sets.Apps, what, typed, projects); err != nil {
				return s, err
			}
		}
	}
	project, whole := strings.CutSuffix(typed, "/")
	var err error
	switch {
	case s.project != "":
	case s.app != "":
		s.target, err = parseTarget(what, s.String())
	case whole && projects && resolvable().MatchString(typed) && c.knowsSets(ctx):
		err = api.Errorf(api.CodeNotFound, "%s: there is no project %s (ganglion status)", what, project)
	case namesService(typed) && c.lacksName(ctx, typed):
		project, _, _ = strings.Cut(typed, "/")
		err = api.Errorf(api.CodeNotFound, "%s: there is no project %s (ganglion status); the apps of a deleted one go by their own names", what, project)
	default:
		s.target, err = parseTarget(what, typed)
	}
	return s, err
}

// namesService reports whether an argument has the form PROJECT/SERVICE[/COPY].
func namesService(typed string) bool {
	_, rest, _ := strings.Cut(typed, "/")
	return rest != "" && !isNumber(rest) && resolvable().MatchString(typed)
}

// lacksName reports whether the mesh is known to have nothing with the name before the first slash.
func (c *cli) lacksName(ctx context.Context, typed string) bool {
	name, _, _ := strings.Cut(typed, "/")
	sets, err := c.mesh().Local().Sets(ctx)
	return err == nil && !slices.ContainsFunc(sets.Apps, func(a api.SetApp) bool { return a.App == name || a.Set == name || a.Service == name })
}

// expand replaces PROJECT/SERVICE by the name of its app. Any other argument stays as it is,
// because it may name an app that is deleted or not declared yet.
func (c *cli) expand(ctx context.Context, what, typed string) (string, error) {
	if !namesService(typed) {
		return typed, nil
	}
	t, err := c.findTarget(ctx, what, typed)
	return t.String(), err
}

// expandRule is expand for the name of a reflex, PROJECT/SERVICE/NAME.
func (c *cli) expandRule(ctx context.Context, typed string) (string, error) {
	i := max(strings.LastIndex(typed, "/"), 0)
	app, err := c.expand(ctx, "reflex", typed[:i])
	return app + typed[i:], err
}

// findAsTyped is findTarget, but leaves a plain name as it is.
func (c *cli) findAsTyped(ctx context.Context, what, typed string) (target, error) {
	if t, err := parseTarget(what, typed); err == nil {
		return t, nil
	}
	return c.findTarget(ctx, what, typed)
}

func (c *cli) knowsSets(ctx context.Context) bool {
	_, err := c.mesh().Local().Sets(ctx)
	return err == nil
}

// selectApps resolves the argument of a command that takes a project, an app or a copy.
func (c *cli) selectApps(ctx context.Context, what, typed string) (selection, error) {
	s, err := c.resolve(ctx, what, typed, true)
	s.noteNamesake(c)
	return s, err
}

// selectHere is selectApps for a command with --local. That takes no project, and asks no other host
// for the name of an app.
func (c *cli) selectHere(ctx context.Context, what, typed string, local bool) (s selection, err error) {
	if !local {
		return c.selectApps(ctx, what, typed)
	}
	s.target, err = c.findAsTyped(ctx, what, typed)
	return s, err
}

func (s selection) noteNamesake(c *cli) {
	if s.namesake {
		printNotes(c, []string{s.app + " is the app of that name; the project is " + s.app + "/"})
	}
}

// findTarget resolves the argument of a command that takes an app or a copy.
func (c *cli) findTarget(ctx context.Context, what, typed string) (target, error) {
	s, err := c.resolve(ctx, what, typed, false)
	return s.target, err
}

// findApp resolves the argument of a command that takes an app.
func (c *cli) findApp(ctx context.Context, what, typed string) (string, error) {
	s, err := c.resolve(ctx, what, typed, false)
	return s.app, s.checkWhole(what, typed, err)
}

// checkWhole is err for a command that takes no copy.
func (s selection) checkWhole(what, typed string, err error) error {
	if s.app != "" && (s.copy != "" || err != nil) {
		return cmp.Or(checkName(what, typed), err)
	}
	return err
}
