package control

import (
	"errors"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/admit"
)

// risksOf returns the risks of an admitted request, with those cleared that it accepts. removed is the data of the apps that
// it prunes.
func risksOf(
	caller rights.Caller, st *state.State, obs state.Observations, req api.ApplyRequest, a admittedRequest, removed []topology.AppData,
) []api.Risk {
	intents, obs := a.put.Intents, state.AssumeSettingsApplied(a.withNewHostSettings, obs)
	risks := append(admit.Risks(st, obs, a.put), admit.NewLinkRisks(a.withoutWireGuard)...)
	if !intents.Empty() { // a request that declares nothing is the deletion of a set, and asks for just that
		risks = append(risks, admit.PruneRisks(removed)...)
	}
	for _, h := range a.hidden {
		if !slices.Contains(a.put.AwaitData, h.App) {
			risks = append(risks, api.NewRisks(api.RiskHostFiles, h.App, h.String())...)
		}
	}

	settings := slices.Concat(
		hostWarnings(caller, intents, a.withNewHostSettings, obs), repairWarnings(intents, st, obs), olderAgentWarnings(intents, st, obs),
	)
	if a.adminOnlyErr != nil {
		settings = append(settings, a.adminOnlyErr.Error())
	}
	return api.Accepting(append(risks, api.NewRisks(api.RiskHostSetting, "", settings...)...), req.Accept, req.PartVolumes)
}

// refusal returns the error of an operation with a risk that it has not accepted, or nil.
func refusal(operation string, risks []api.Risk, parted []topology.PartedVolume) error {
	err := api.Refusal(operation, risks)
	if e, ok := errors.AsType[*api.Error](err); ok && slices.Contains(api.KindsOf(e.Risks), api.RiskVolumeFiles) {
		e.Parted = parted
	}
	return err
}
