package cli

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/spec/naming"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// This file resolves the arguments that name apps. A name is looked up as an app, then as a project, then as a service
// that only one project has. PROJECT/SERVICE and PROJECT/ are never ambiguous.

// appSelection is a resolved command argument: an app, one of its copies, or all apps of a project.
type appSelection struct {
	target
	project string
	apps    []string // the apps of the project
	partial bool     // the project has more apps, which the caller's token does not cover
	// alsoProject is set if the argument names an app, and also a project that has other apps.
	alsoProject bool
	set         string // the set of apps, such as a Compose project, that the app belongs to
}

// appNamesInProject returns the names of the apps that belong to a set, such as a Compose project.
func appNamesInProject(allApps []api.SetApp, project string) (apps []string) {
	for _, a := range allApps {
		if a.Set == project && project != "" {
			apps = append(apps, a.App)
		}
	}
	return apps
}

// lookUpAppOrProject resolves a command-line argument to an app or a copy. If allowProject is true, it may also resolve to a whole
// project. The result is empty if nothing has that name.
func lookUpAppOrProject(allApps []api.SetApp, operation, arg string, allowProject bool) (appSelection, error) {
	name, n := arg, ""
	if i := strings.LastIndex(arg, "/"); i >= 0 && isNumber(arg[i+1:]) {
		name, n = arg[:i], arg[i+1:]
	}
	set, service, qualified := strings.Cut(name, "/")
	members := appNamesInProject(allApps, set)

	// An app's name wins over a project's, and a project's over a service's.
	if i := slices.IndexFunc(allApps, func(a api.SetApp) bool { return a.App == name }); i >= 0 {
		others := slices.ContainsFunc(members, func(app string) bool { return app != name })
		return appSelection{target: target{name, n}, alsoProject: others && n == "", set: allApps[i].Set}, nil
	}
	if len(members) > 0 && service == "" && n == "" && allowProject {
		return appSelection{project: set, apps: members}, nil
	}

	found := slices.DeleteFunc(slices.Clone(allApps), func(a api.SetApp) bool {
		if qualified {
			return a.Set != set || cmp.Or(a.Service, a.App) != service
		}
		return a.Service != name
	})
	if len(found) == 0 && service == "" && len(members) > 0 {
		found = slices.DeleteFunc(slices.Clone(allApps), func(a api.SetApp) bool { return a.Set != set })
	}

	switch {
	case len(found) == 1:
		return appSelection{target: target{found[0].App, n}, set: found[0].Set}, nil
	case len(found) > 1:
		return appSelection{}, usagef("%s: %s stands for several apps; name one: %s", operation, name, candidatesText(found))
	case qualified && len(members) > 0:
		found = slices.DeleteFunc(slices.Clone(allApps), func(a api.SetApp) bool { return a.Set != set })
		return appSelection{}, api.Errorf(api.CodeNotFound, "%s: project %s has no service %s; it has %s", operation, set, service, candidatesText(found))
	}
	return appSelection{}, nil
}

// candidatesText lists up to twelve apps for an error message, in the form in which a user can type them.
func candidatesText(apps []api.SetApp) string {
	const most = 12
	var names []string
	for _, a := range apps[:min(len(apps), most)] {
		if a.Set == "" {
			names = append(names, a.App)
		} else {
			names = append(names, textfile.QuoteArgForMessage(a.Set+"/"+cmp.Or(a.Service, a.App)))
		}
	}
	if len(apps) > most {
		names = append(names, "… (ganglion status)")
	}
	return strings.Join(names, ", ")
}

var resolvableNamePattern = lazyregexp.New(`^\w[\w.-]{0,127}(/|/\w[\w.-]{0,127}(/\d{1,9})?)?$`)

// resolveName resolves an argument to an app, a copy or a project of the mesh. If the lookup finds nothing, the
// argument is taken as an app name, so that the command itself reports the problem.
func (c *cli) resolveName(ctx context.Context, operation, typed string, allowProject bool) (appSelection, error) {
	var s appSelection
	if resolvableNamePattern().MatchString(typed) {
		// Try the local agent's state first, so that a plain app name does not wait for an election.
		name, rest, _ := strings.Cut(typed, "/")
		if name != typed && !isNumber(rest) {
			name = "" // a project or its service
		}
		sets, err := c.mesh().Local().SetsForName(ctx, name)
		if s, _ = lookUpAppOrProject(sets.Apps, operation, typed, allowProject); err == nil && len(sets.Apps) > 0 && (s.app == "" || s.String() != typed) {
			sets, _ = c.mesh().Stale().Sets(ctx)
			if s, err = lookUpAppOrProject(sets.Apps, operation, typed, allowProject); err != nil {
				return s, err
			}
			s.partial = slices.Contains(sets.Partial, s.project)
		}
	}

	project, whole := strings.CutSuffix(typed, "/")
	var err error
	switch {
	case s.project != "":
	case s.app != "":
		s.target, err = parseAppOrCopy(operation, s.String())
	case whole && allowProject && resolvableNamePattern().MatchString(typed) && c.canListProjects(ctx):
		err = api.Errorf(api.CodeNotFound, "%s: there is no project %q (ganglion status)", operation, project)
	case isServiceName(typed) && c.isUnknownName(ctx, typed):
		project, _, _ = strings.Cut(typed, "/")
		err = api.Errorf(api.CodeNotFound, "%s: there is no project %q (ganglion status); the apps of a deleted one go by their own names", operation, project)
	default:
		s.target, err = parseAppOrCopy(operation, typed)
	}
	return s, err
}

// isServiceName reports whether an argument has the form PROJECT/SERVICE[/COPY].
func isServiceName(typed string) bool {
	_, rest, _ := strings.Cut(typed, "/")
	return rest != "" && !isNumber(rest) && resolvableNamePattern().MatchString(typed)
}

// isUnknownName reports whether the mesh certainly has no app, project or service with the name before the first slash.
func (c *cli) isUnknownName(ctx context.Context, typed string) bool {
	name, _, _ := strings.Cut(typed, "/")
	sets, err := c.mesh().Local().Sets(ctx)
	return err == nil && !slices.ContainsFunc(sets.Apps, func(a api.SetApp) bool { return a.App == name || a.Set == name || a.Service == name })
}

// expandServiceName replaces PROJECT/SERVICE by the name of its app. Any other argument stays as it is, because it may
// name an app that is deleted or not declared yet.
func (c *cli) expandServiceName(ctx context.Context, operation, typed string) (string, error) {
	if !isServiceName(typed) {
		return typed, nil
	}
	t, err := c.findTarget(ctx, operation, typed)
	return t.String(), err
}

// parseNameInProject returns the mesh's name for NAME or PROJECT/NAME, as a secret, a rule, a sense or a notify block has it.
// The project need not exist.
func parseNameInProject(operation, typed string) (string, error) {
	project, name, qualified := strings.Cut(typed, "/")
	switch err := syntax.CheckQualifiedName(typed); {
	case !qualified:
		return typed, checkName(operation, typed)
	case err != nil:
		return "", usagef("%s: %v", operation, err)
	case project == "":
		return name, nil
	}
	return naming.MeshName(project, name), nil
}

// expandReflexName turns PROJECT/SERVICE/NAME into APP/NAME, and PROJECT/NAME into the name of the project's rule. Other
// reflex names stay as they are.
func (c *cli) expandReflexName(ctx context.Context, typed string) (string, error) {
	i := max(strings.LastIndex(typed, "/"), 0)
	if strings.Count(typed, "/") == 1 {
		sets, _ := c.mesh().Local().Sets(ctx) // without an answer, the name counts as APP/NAME
		if s, _ := lookUpAppOrProject(sets.Apps, "reflex", typed[:i], true); s.project != "" {
			return parseNameInProject("reflex", typed)
		}
	}
	app, err := c.expandServiceName(ctx, "reflex", typed[:i])
	return app + typed[i:], err
}

// parseOrFindTarget takes a valid APP or APP/COPY as typed, without asking the mesh. It resolves other forms, such as
// PROJECT/SERVICE.
func (c *cli) parseOrFindTarget(ctx context.Context, operation, typed string) (target, error) {
	if t, err := parseAppOrCopy(operation, typed); err == nil {
		return t, nil
	}
	return c.findTarget(ctx, operation, typed)
}

func (c *cli) canListProjects(ctx context.Context) bool {
	_, err := c.mesh().Local().Sets(ctx)
	return err == nil
}

// selectApps resolves the argument of a command that takes a project, an app or a copy.
func (c *cli) selectApps(ctx context.Context, operation, typed string) (appSelection, error) {
	s, err := c.resolveName(ctx, operation, typed, true)
	s.warnIfNameIsAmbiguous(c)
	return s, err
}

// selectAppsMaybeLocal is selectApps for commands that have a --local flag. With --local, projects are not accepted, and a
// plain app name is used without a lookup.
func (c *cli) selectAppsMaybeLocal(ctx context.Context, operation, typed string, local bool) (s appSelection, err error) {
	if !local {
		return c.selectApps(ctx, operation, typed)
	}
	s.target, err = c.parseOrFindTarget(ctx, operation, typed)
	return s, err
}

func (s appSelection) warnIfNameIsAmbiguous(c *cli) {
	if s.alsoProject {
		printNotes(c, []string{s.app + " is the app of that name; the project is " + s.app + "/"})
	}
}

// findTarget resolves the argument of a command that takes an app or a copy.
func (c *cli) findTarget(ctx context.Context, operation, typed string) (target, error) {
	s, err := c.resolveName(ctx, operation, typed, false)
	return s.target, err
}

// findApp resolves the argument of a command that takes an app.
func (c *cli) findApp(ctx context.Context, operation, typed string) (string, error) {
	s, err := c.resolveName(ctx, operation, typed, false)
	return s.app, s.requireWholeApp(operation, typed, err)
}

// requireWholeApp returns an error if the selection names a single copy, for commands that take only whole apps. Otherwise it
// returns err, the error of the lookup.
func (s appSelection) requireWholeApp(operation, typed string, err error) error {
	if s.app != "" && (s.copy != "" || err != nil) {
		return cmp.Or(checkName(operation, typed), err)
	}
	return err
}
