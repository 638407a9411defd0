package compose

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/load/compose/model"
)

// ReuseSecretMarker is a marker that means "reuse the stored secret". Assign it to each variable that UnsetVarsWithStoredSecret returns. The
// converted apps then refer to the existing secret in the mesh, and its value is not overwritten.
const ReuseSecretMarker = "kept-by-the-mesh-5d41402abc4b2a76"

// UnsetVarsWithStoredSecret returns the variables that are unset now, but whose earlier values the project's deployed apps use as
// secrets. Those secrets must be kept: a checkout without a .env file does not mean that the user wants them emptied.
func UnsetVarsWithStoredSecret(m *model.Project, o Options) (names []string) {
	p := &project{Options: o}
	var converted *Result // the project as converted with these variables unset; computed on first use
	for _, variable := range m.Unset {
		for _, d := range o.Apps {
			if d.Set != o.Set || p.secretOfVariable(d.Spec, variable) == "" {
				continue
			}
			if converted == nil {
				result, _ := Apps(m, o) // after an error the result is empty, so all stored secrets are reused
				converted = &result
			}
			if p.losesSecret(d.Spec, variable, *converted) {
				names = append(names, variable)
				break
			}
		}
	}
	return names
}

// losesSecret reports whether the new conversion drops a deployed app's use of the secret that stores a Compose variable. It
// returns false for a secret that only has a similar name and comes from an env_file or the Compose key "secrets".
func (p *project) losesSecret(deployed intent.App, variable string, converted Result) bool {
	secret := p.secretOfVariable(deployed, variable)
	i := slices.IndexFunc(converted.Intents.Apps, func(a intent.App) bool { return a.Name == deployed.Name })
	if i < 0 {
		return converted.Secrets[secret] == nil
	}
	placeholder := intent.SecretValue(secret)
	return countText(converted.Intents.Apps[i], placeholder) < countText(deployed, placeholder)
}

// secretOfVariable returns the name of the deployed app's secret that holds the value of a Compose variable, or "".
func (p *project) secretOfVariable(app intent.App, variable string) string {
	for _, label := range []string{app.Service + "-" + variable, variable} {
		name := p.secretName(label, func(string) bool { return false })
		if _, uses := app.Secrets[name]; uses {
			return name
		}
	}
	return ""
}

func (p *project) keepsDeployedSecret(variable string) bool {
	return p.passwords[model.TextSegment{Text: ReuseSecretMarker, Variable: variable}]
}

// refuseUnsetPasswords refuses each service in which ReuseSecretMarker, the stand-in for an unset password, has ended up in a field that
// cannot refer to a secret, such as a build argument.
func (p *project) refuseUnsetPasswords() {
	const text = "a password is not set, and stands in a key that cannot take the mesh's secret; set it in .env or in the environment"
	if !slices.ContainsFunc(slices.Collect(maps.Keys(p.passwords)), func(part model.TextSegment) bool { return part.Text == ReuseSecretMarker }) {
		return
	}
	for _, s := range p.services {
		if countText(s.app, ReuseSecretMarker) > 0 {
			s.reportFatal(s.source.Pos, text)
		}
	}
	if countText(p.otherIntents, ReuseSecretMarker) > 0 {
		p.fail(p.model.Root.Get(model.Extension).Pos, text)
	}
}

// countText counts a text in all fields of a declaration.
func countText(declaration any, text string) int {
	encoded, _ := json.Marshal(declaration) // a declaration always marshals
	return bytes.Count(encoded, []byte(text))
}
