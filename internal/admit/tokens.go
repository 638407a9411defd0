package admit

import (
	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// OperatorOf describes the holder of an API token: the name, and the rights that the token grants in the given mesh state.
func OperatorOf(st *state.State, t state.PutToken) api.Operator {
	return api.Operator{ID: t.ID, Name: t.Terms.Operator, Rights: state.RightsOf(st, t), Withheld: state.WithheldFrom(t.Terms.Rights, st)}
}
