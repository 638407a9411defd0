package admit

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// foreignSecretRisks returns a risk for each secret that a project would begin to use, whose name has the project's prefix
// although it was set for another one. The writers of "staging" know the value of their "staging-eu-admin", which the project
// "staging-eu" would take for its own "admin".
func foreignSecretRisks(st *state.State, put state.PutIntents) (risks []api.Risk) {
	if put.Set == "" {
		return nil
	}
	used := map[string]bool{}
	for _, app := range st.DeclarationsInSet(put.Set).Apps {
		for name := range app.Secrets {
			used[name] = true
		}
	}
	for _, app := range put.Intents.Apps {
		for _, name := range slices.Sorted(maps.Keys(app.Secrets)) {
			secret, _ := state.SecretsOf(st).Get(name)
			if secret.Set != "" && secret.Set != put.Set && strings.HasPrefix(name, put.Set+"-") && !used[name] {
				risks = append(risks, api.NewRisks(api.RiskForeignSecret, app.Name, fmt.Sprintf(
					"secret %s was set for project %s, whose writers may know its value; rename the secret, or delete it and set it for %s",
					name, secret.Set, put.Set))...)
			}
		}
	}
	return risks
}
