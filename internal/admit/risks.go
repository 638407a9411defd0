package admit

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// Risks returns the risks of a command that follow from the state and the observations. An apply, a plan and a plan from a
// snapshot share it.
func Risks(st *state.State, obs state.Observations, put state.PutIntents) []api.Risk {
	put.Intents = put.WithSecretVersionsPinned(st)
	in, changes := put.Intents, state.Changes(st, put)

	risks := append(otherProjectRisks(st, put), VolumeRisks(planner.VolumesDetachedByApply(st, in))...)
	empty := slices.DeleteFunc(slices.Clone(in.Apps), func(app intent.App) bool { return slices.Contains(put.AwaitData, app.Name) })
	risks = append(risks, keptDataRisks(st, obs, empty)...)
	for _, app := range in.Apps {
		stored, _ := st.App(app.Name)
		risks = slices.Concat(risks, secretRisks(st, stored.Spec, app, put.Secrets), ProtectionRisks(stored.Spec, app))
	}

	var unknown []string
	if obs.Settled { // until all hosts have reported, some labels are not known
		unknown = UnknownLabels(in, obs)
	}
	return slices.Concat(risks, foreignSecretRisks(st, put), meshBackupRisks(in, st),
		api.NewRisks(api.RiskUnknownPlace, "", append(unknown, UnknownPlaces(in, st)...)...),
		api.NewRisks(api.RiskBackupSetup, "", BackupWarnings(in, st, obs)...),
		chosenLinkRisks(in, st),
		api.NewRisks(api.RiskClusterSize, "", planner.MemberWarnings(st, in)...),
		api.NewRisks(api.RiskUnguarded, "", state.WarnIfAlertsOrBackupsEnd(st, changes)...))
}

// VolumeRisks returns a risk for each volume whose files an apply takes from its app.
func VolumeRisks(parted []topology.PartedVolume) (risks []api.Risk) {
	for _, p := range parted {
		risks = append(risks, api.NewRisks(api.RiskVolumeFiles, p.App, p.String())...)
	}
	return risks
}

// keptDataRisks returns a risk for each copy of a new app that would start empty, although a host keeps data of its name.
func keptDataRisks(st *state.State, obs state.Observations, apps []intent.App) (risks []api.Risk) {
	for _, k := range planner.KeptDataOfNewApps(st, obs, apps) {
		risk := api.NewRisks(api.RiskKeptData, k.Copy.App, planner.DescribeEmptyStart(k, obs.Now)+"; apply --kept-data starts it from that data")[0]
		risk.Kept = &k
		risks = append(risks, risk)
	}
	for _, old := range planner.PredecessorsOfNewApps(st, obs, apps) {
		if !slices.ContainsFunc(risks, func(r api.Risk) bool { return r.Kept != nil && r.Kept.Copy == old.Key() }) {
			risks = append(risks, api.NewRisks(api.RiskKeptData, old.App, fmt.Sprintf("%s begins empty, and %s has not yet stopped the deleted copy of that name; "+
				"its data can be taken once it has", old.Key(), old.Host))...)
		}
	}
	return risks
}

// PruneRisks returns a risk for each app that a prune removes with data.
func PruneRisks(data []topology.AppData) (risks []api.Risk) {
	places := map[string][]string{}
	for _, d := range data {
		size := "volumes"
		if d.Bytes >= 0 {
			size = bytesize.Decimal(d.Bytes)
		}
		places[d.App] = append(places[d.App], size+" on "+d.Host)
	}
	for _, app := range slices.Sorted(maps.Keys(places)) {
		risks = append(risks, api.NewRisks(api.RiskPruneData, app,
			fmt.Sprintf("--prune removes app %s with its data (%s), which is kept for only 7 days", app, state.Clip(strings.Join(places[app], ", "))))...)
	}
	return risks
}

// MayBeOtherProject reports whether a Compose project shares so few services with the deployed one of its name that it may be
// another project. The arguments count the services that stay, are new, and are missing.
func MayBeOtherProject(stays, added, dropped int) bool {
	return added > 0 && dropped >= max(stays, 1) && dropped+added > 2
}

// otherProjectRisks returns a risk if a command may apply another Compose project under the name of a deployed one.
func otherProjectRisks(st *state.State, put state.PutIntents) []api.Risk {
	if put.Set == "" || !slices.ContainsFunc(put.Intents.Apps, func(app intent.App) bool { return app.Service != "" }) {
		return nil
	}
	var dropped []string
	stays := 0
	for _, stored := range st.Apps() {
		name := stored.Spec.Name
		if slices.ContainsFunc(put.Intents.Apps, func(app intent.App) bool { return app.Name == name }) {
			stays++
		} else if stored.Set == put.Set && !slices.Contains(put.Keep, name) {
			dropped = append(dropped, name)
		}
	}
	if !MayBeOtherProject(stays, len(put.Intents.Apps)-stays, len(dropped)) {
		return nil
	}
	return api.NewRisks(api.RiskOtherProject, "", fmt.Sprintf("the mesh has a project %s with other services (%s); if these files are another project, "+
		"give it its own name with --project-name, or it takes that project's apps and data", put.Set, state.Clip(phrase.List(dropped))))
}

// secretRisks returns the risks of an apply that gives an app with data another value of a secret. A database reads its
// password from a variable only at its first start. given holds the values that come with the apply.
func secretRisks(st *state.State, present, next intent.App, given map[string]state.SecretValue) (risks []api.Risk) {
	if !spec.WritesData(next) {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(present.Secrets)) {
		_, isGiven := given[name]
		stored, _ := state.SecretsOf(st).Get(name)
		switch {
		case next.Service != "" && emptiesSecret(present, next, name):
			risks = append(risks, api.NewRisks(api.RiskSecretChange, next.Name,
				fmt.Sprintf("secret %s is emptied, and the data of %s may depend on its present value; to keep that, leave its variable unset", name, next.Name))...)
		case !changesSecret(present, next, name):
		case isGiven && given[name].ID != "":
			risks = append(risks, api.NewRisks(api.RiskSecretChange, next.Name,
				fmt.Sprintf("secret %s gets another value, and the data of %s may depend on the present one; to keep that, leave its variable unset", name, next.Name))...)
		case isGiven:
			risks = append(risks, api.NewRisks(api.RiskSecretChange, next.Name, describeSecretChange(present, next, name)+"; to keep that, apply with the present value")...)
		case stored.Owner() != "" || next.Secrets[name].Version < present.Secrets[name].Version:
			risks = append(risks, api.NewRisks(api.RiskSecretChange, next.Name,
				fmt.Sprintf("%s; to keep that, first run ganglion secret rollback %s --to v%d", describeSecretChange(present, next, name), name, present.Secrets[name].Version))...)
		default: // a user has stored the value, and the manual says that the next apply rolls it out
			risks = append(risks, api.NewRisks(api.RiskSecretRollout, "",
				fmt.Sprintf("%s; to go back, run ganglion secret rollback %s --to v%d", describeSecretChange(present, next, name), name, present.Secrets[name].Version))...)
		}
	}
	return risks
}

// RollbackRisks returns the risks of taking an app from one declaration back to another, apart from those to its files.
func RollbackRisks(present, earlier intent.App) (risks []api.Risk) {
	for _, name := range slices.Sorted(maps.Keys(earlier.Secrets)) {
		if spec.WritesData(present) && changesSecret(present, earlier, name) {
			risks = append(risks, api.NewRisks(api.RiskSecretChange, present.Name,
				describeSecretChange(present, earlier, name)+"; to keep that, apply the earlier files with the present value instead")...)
		}
	}
	return append(risks, ProtectionRisks(present, earlier)...)
}

func changesSecret(present, next intent.App, name string) bool {
	from, to := present.Secrets[name], next.Secrets[name]
	return from.Version != 0 && to.Version != 0 && from.Version != to.Version && to.Certificate == ""
}

func describeSecretChange(present, next intent.App, name string) string {
	return fmt.Sprintf("secret %s gets another value (v%d → v%d), and the data of %s may depend on the present one",
		name, present.Secrets[name].Version, next.Secrets[name].Version, present.Name)
}

// emptiesSecret reports whether an environment variable of an app changes only by losing its reference to the named secret.
// An empty value is not stored as a secret, so no secret changes.
func emptiesSecret(before, after intent.App, secret string) bool {
	for name, value := range after.Run.Env { // order does not matter
		if oldValue := before.Run.Env[name]; oldValue != value && strings.ReplaceAll(oldValue, intent.SecretValue(secret), "") == value {
			return true
		}
	}
	return false
}
