package overview

import (
	"cmp"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// Project is a project with its present release.
type Project struct {
	Name    string  `json:"name"`
	Present Release `json:"present"`         // without Applied, By and Why, which the status of apps lacks
	Cause   string  `json:"cause,omitempty"` // a sentence that names the apps because of which that release has failed
}

// Release is one release of a project.
type Release struct {
	Number  int                     `json:"number"`
	Outcome topology.ReleaseOutcome `json:"outcome"`
	Level   troubles.Level          `json:"level"`
	Note    string                  `json:"note,omitempty"`
	Applied *time.Time              `json:"applied,omitempty"`
	By      string                  `json:"by,omitempty"`
	Why     string                  `json:"why,omitempty"` // why the release failed, and whether its packages are missing
}

func newRelease(r topology.Release) Release {
	out := Release{Number: r.Number, Outcome: r.Outcome, Level: troubles.Notice, Note: r.Note}
	if r.RollbackTo != 0 {
		if out.Note = fmt.Sprint("rollback to ", r.RollbackTo); r.Note != "" {
			out.Note += ": " + r.Note
		}
	}
	switch r.Outcome {
	case topology.ReleaseDone:
		out.Level = troubles.Well
	case topology.ReleaseFailed:
		out.Level = troubles.Warning
	}
	return out
}

// buildProjects returns the projects that have a release.
func buildProjects(in Input) (out []Project) {
	present, failing := map[string]topology.Release{}, map[string][]string{}
	for _, st := range in.Apps {
		if st.Release.Number == 0 {
			continue
		}
		present[st.Set] = st.Release
		if st.FailsRelease {
			failing[st.Set] = append(failing[st.Set], st.App)
		}
	}

	for name, release := range present {
		p := Project{Name: name, Present: newRelease(release)}
		if apps := failing[name]; len(apps) > 0 {
			p.Cause = fmt.Sprintf("Release %d failed because of %s %s.", release.Number, phrase.Plural(len(apps), "the app", "the apps"), phrase.List(apps))
		}
		out = append(out, p)
	}
	slices.SortFunc(out, func(a, b Project) int {
		return cmp.Or(a.Present.Level.Compare(b.Present.Level), phrase.CompareNames(a.Name, b.Name))
	})
	return out
}

// DescribeReleases puts the releases of a project into words.
func DescribeReleases(list []api.Release) []Release {
	out := make([]Release, len(list))
	for i, r := range list {
		out[i] = newRelease(r.Release)
		out[i].Applied, out[i].By, out[i].Why = r.Applied, r.By, phrase.FormatAsSentence(r.Why)
		if len(r.MissingPackages) > 0 {
			out[i].Why = phrase.JoinSentences(out[i].Why, "No host has all its packages.")
		}
	}
	return out
}

// RollbackPreview says what the return of a project to a release would do.
type RollbackPreview struct {
	Action  *troubles.Action `json:"action,omitempty"`  // nil if the rollback would change nothing
	Nothing string           `json:"nothing,omitempty"` // why it would change nothing
}

// DescribeRollback puts the dry run of a rollback into words. The action accepts no risk, so the leader asks for the same
// consent as it does from ganglion rollback.
func DescribeRollback(project string, release int, plan api.SetRollbackResponse) RollbackPreview {
	var text string // one sentence a line
	say := func(format string, args ...any) { text += "\n" + phrase.FormatAsSentence(fmt.Sprintf(format, args...)) }

	risks := slices.Clone(plan.Risks)
	for _, app := range plan.Apps {
		risks = append(risks, app.AllRisks()...)
		say("app %s goes back from version %s to version %s%s", app.App, app.From, app.Versions[app.App], describeChangedFields(app.RollbackResponse))
	}
	for _, name := range slices.Sorted(maps.Keys(plan.Secrets)) {
		say("secret %s goes back to its value v%d", name, plan.Secrets[name])
	}
	for _, kept := range plan.Kept {
		say("Note: %s", kept)
	}
	if len(plan.Pruned) > 0 {
		say("a rollback cannot bring back the pruned %s", phrase.List(plan.Pruned))
	}
	for _, risk := range risks {
		say("Risk: %s", risk.Text)
	}

	if len(plan.Apps)+len(plan.Secrets) == 0 {
		return RollbackPreview{Nothing: fmt.Sprintf("A return to release %d would change no app and no secret.%s", release, text)}
	}
	return RollbackPreview{Action: &troubles.Action{
		Label: "Roll back", Question: fmt.Sprintf("Return %s to release %d?%s", project, release, text),
		Path: "/v1/sets/" + url.PathEscape(project) + "/rollback", Body: api.SetRollbackRequest{Release: release},
	}}
}

// describeChangedFields names the fields that a rollback changes. It leaves out their values, which may be confidential.
func describeChangedFields(r api.RollbackResponse) string {
	var paths []string
	for _, change := range r.Changes {
		for _, f := range change.Fields {
			paths = append(paths, f.Path)
		}
	}
	if len(paths) == 0 {
		return ""
	}
	return ", which changes " + phrase.List(paths)
}
