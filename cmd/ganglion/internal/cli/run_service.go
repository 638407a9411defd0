package cli

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/load"
)

// runAppResolver finds the app for ganglion run. If the argument is a Compose service that the mesh lacks, it declares
// that service first.
type runAppResolver struct {
	cli    *cli
	source sourceFlags
	yes    bool
}

func (r *runAppResolver) addFlags(cmd *cobra.Command) {
	r.source.addTo(cmd)
	cmd.Flags().BoolVar(&r.yes, "yes", false, "agree to restart apps that begin to share a volume, and to start without the data that Docker has")
}

// resolveApp finds the app that "ganglion run" should use. It prefers an app that is already deployed, unless flags select a
// Compose project. A service that is not deployed is first declared from the local Compose file. An on-demand service, which
// has Compose profiles and no copies, is refreshed from that file each time.
func (r *runAppResolver) resolveApp(ctx context.Context, typed string) (target, error) {
	c, p := r.cli, &r.source.Project
	path, err := r.source.firstPath("run", nil)
	if err != nil || path == "-" {
		return target{}, cmp.Or(err, usagef("run: --file - would take the standard input of the command; name a file"))
	}

	hasProjectFlags := path != "" || p.Name != "" || len(p.Profiles)+len(p.EnvFiles)+len(p.Accept) > 0
	found, lookupErr := c.resolveName(ctx, "run", typed, false)
	if path = cmp.Or(path, load.ComposeFileIn(".")); path == "" && hasProjectFlags {
		return target{}, usagef("run: this directory has no Compose file; name one with --file")
	} else if path == "" || found.copy != "" && !hasProjectFlags {
		return found.target, lookupErr
	}

	s, err := load.Loader{LookupEnv: c.env, Project: load.ProjectOptions(*p)}.FindComposeService(path, typed)
	switch {
	case !hasProjectFlags && found.set != "" && (found.set != s.Set || len(s.Profiles) == 0), !hasProjectFlags && s.Name == "" && err == nil:
		return found.target, lookupErr
	case !hasProjectFlags && found.set == "" && lookupErr == nil && c.appMightExist(ctx, found.app):
		return found.target, nil
	case err != nil:
		return target{}, usagef("run %s: %w", textfile.QuoteArgForMessage(typed), err)
	case s.Name == "":
		return target{}, usagef("run: project %s has no service %s in %s", s.Set, textfile.QuoteArgForMessage(typed), textfile.QuoteArgForMessage(path))
	}

	in, err := c.mesh().Declared(ctx, client.Selection{})
	if err != nil {
		return target{}, err
	}
	if i := slices.IndexFunc(in.Apps, func(a intent.App) bool { return a.Name == found.app }); i >= 0 && found.set == s.Set && !hasZeroCount(in.Apps[i]) {
		return found.target, nil
	}

	if len(s.Profiles) > 0 {
		p.Profiles = s.Profiles
	}
	app, err := r.declareService(ctx, path, s.Name, in)
	return target{app: app}, err
}

// appMightExist reports whether the mesh has an app of that name. It also returns true if the agent does not answer.
func (c *cli) appMightExist(ctx context.Context, name string) bool {
	sets, err := c.mesh().Local().Sets(ctx)
	return err != nil || slices.ContainsFunc(sets.Apps, func(a api.SetApp) bool { return a.App == name })
}

// declareService applies the part of a Compose project that a service needs, and returns the name of the service's app.
func (r *runAppResolver) declareService(ctx context.Context, path, service string, deployed intent.Intents) (string, error) {
	c := r.cli
	c.pushLog = c.errs
	d, err := c.mesh().LoadWith(ctx, path, r.source.LoadOptions)
	if err != nil {
		return "", err
	}

	i := slices.IndexFunc(d.Intents.Apps, func(a intent.App) bool { return cmp.Or(a.Service, a.Name) == service })
	if i < 0 {
		return "", usagef("run: the project has no app for the service %s; see ganglion plan", textfile.QuoteArgForMessage(service))
	}
	app := d.Intents.Apps[i].Name

	restarted := keepAppsNeededForRun(&d, app, deployed)
	if len(d.Intents.Apps) == 0 {
		return app, nil
	}
	if err := r.confirmSideEffect(len(restarted) > 0, app, strings.Join(restarted, ", ")+" must restart once to share a volume with it"); err != nil {
		return "", err
	}

	risks := riskPrompt{cli: c, operation: "run " + app}
	if d.ConfirmRisks = risks.confirmer(r.yes); r.yes {
		d.Accept = append(d.Accept, api.RiskEngineData)
	}
	dep, err := c.mesh().Prepare(ctx, d)
	if err != nil {
		return "", err
	}
	defer dep.Close()

	change, err := dep.Apply(ctx)
	if err != nil {
		return "", err
	}
	risks.printUnasked(slices.DeleteFunc(change.Response.Risks, func(risk api.Risk) bool { return !api.RuleOf(risk.Kind).Refuses }))
	for _, ch := range change.Response.Changes {
		if i := slices.IndexFunc(d.Intents.Apps, func(a intent.App) bool { return a.Name == ch.Name }); ch.Kind != intent.ChangeApp || i < 0 {
			continue
		} else if hasZeroCount(d.Intents.Apps[i]) {
			fmt.Fprintf(c.errs, "%s: declared from %s, without copies\n", ch.Name, textfile.QuoteArgForMessage(path))
		} else {
			fmt.Fprintf(c.errs, "%s: starts\n", ch.Name)
		}
	}

	if _, err := change.Wait(ctx, 0); err != nil {
		return "", &exitError{exitNotRun, fmt.Errorf("run %s: %w", app, err)}
	}
	return app, nil
}

// confirmSideEffect asks the user to accept a side effect of "ganglion run", such as a restart. It does not ask if hasEffect
// is false or --yes was given.
func (r *runAppResolver) confirmSideEffect(hasEffect bool, app, effect string) error {
	if hasEffect && !r.yes && !r.cli.interactive {
		return usagef("run %s: %s; to go on, say --yes", app, effect)
	}
	return r.cli.confirm(r.yes || !hasEffect, "run "+app, "For "+app+", "+effect+". Go on?")
}

// keepAppsNeededForRun trims a project's declaration to the minimum for running a one-off command in one app. The app's
// startup dependencies are deployed normally. The app itself and other apps that it references are scaled to zero. Apps that
// already have copies stay unchanged, unless they must begin to share a volume. It returns the apps that must restart for
// that reason.
func keepAppsNeededForRun(d *client.Declaration, app string, deployed intent.Intents) (restarted []string) {
	file, mesh := appsByName(d.Intents.Apps), appsByName(deployed.Apps)
	chosen, started := map[string]intent.App{}, map[string]bool{}

	var add func(name string, start bool)
	add = func(name string, start bool) {
		a, inFile := file[name]
		_, seen := chosen[name]
		if old, declared := mesh[name]; !inFile || declared && !hasZeroCount(old) || seen && (started[name] || !start) {
			return
		}
		if chosen[name], started[name] = a, start; !start {
			chosen[name] = withoutCopies(a)
		}
		for _, other := range a.After {
			add(other, start || name == app)
		}
		for _, other := range a.Partners() {
			add(other, false)
		}
		for _, ref := range a.References() {
			add(ref.App, false)
		}
	}
	add(app, false)

	// Do not change the secrets of apps that stay as they are.
	for name, a := range mesh {
		if _, replaced := chosen[name]; !replaced {
			maps.DeleteFunc(d.Secrets, func(secret string, _ []byte) bool { _, used := a.Secrets[secret]; return used })
		}
	}

	// A newly declared app may mount a volume that an already deployed app owns. Update the owner so that it shares the
	// volume.
	for _, a := range slices.Collect(maps.Values(chosen)) {
		for name, v := range a.Volumes {
			volumeOwner, volume, _ := v.Lender(name)
			if _, has := chosen[volumeOwner]; !has && !mesh[volumeOwner].Volumes[volume].Shared && mesh[volumeOwner].Volumes[volume].Path != "" {
				chosen[volumeOwner] = withSharedVolumes(mesh[volumeOwner], file[volumeOwner])
				if chosen[volumeOwner].Version() != mesh[volumeOwner].Version() {
					restarted = append(restarted, volumeOwner)
				}
			}
		}
	}

	targets := slices.DeleteFunc(d.Intents.BackupTargets, func(t intent.BackupTarget) bool {
		return slices.ContainsFunc(deployed.BackupTargets, func(old intent.BackupTarget) bool { return old.Name == t.Name })
	})
	d.Intents, d.Keep = intent.Intents{BackupTargets: targets}, slices.AppendSeq(d.Keep, maps.Keys(file)) // the files still have the other apps
	for _, name := range slices.Sorted(maps.Keys(chosen)) {
		d.Intents.Apps = append(d.Intents.Apps, chosen[name])
	}
	slices.Sort(restarted)
	return restarted
}

func appsByName(apps []intent.App) map[string]intent.App {
	named := map[string]intent.App{}
	for _, a := range apps {
		named[a.Name] = a
	}
	return named
}

func hasZeroCount(a intent.App) bool { return a.Count != nil && *a.Count == 0 }

// withoutCopies returns a version of the app that starts no copy, and claims no route, certificate or published port.
func withoutCopies(a intent.App) intent.App {
	a.Count, a.Once, a.PerHost, a.Restart.Never, a.Routes = new(0), false, false, false, nil
	a.Ports, a.Secrets = maps.Clone(a.Ports), maps.Clone(a.Secrets)
	maps.DeleteFunc(a.Secrets, func(_ string, s intent.Secret) bool { return s.Certificate != "" })
	for name, p := range a.Ports {
		p.Publish, p.Count, p.Local = "", 0, false
		a.Ports[name] = p
	}
	return a
}

// withSharedVolumes returns a clone of the first app, in which the volumes that the second app shares are also marked as
// shared.
func withSharedVolumes(a, template intent.App) intent.App {
	a.Volumes = maps.Clone(a.Volumes)
	for name, v := range a.Volumes {
		v.Shared = v.Shared || template.Volumes[name].Shared
		a.Volumes[name] = v
	}
	return a
}
