package mesh

import (
	"context"
	"errors"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// APIError converts an error of the lower layers to an API error.
func APIError(err error) error {
	var already *api.Error
	var moved *consensus.NotLeaderError
	var above *state.FeatureTooNewError
	var below *consensus.FloorError
	switch {
	case errors.As(err, &below):
		return api.Errorf(api.CodeRejected, "commit change: %v", below)
	case errors.As(err, &above):
		return api.Errorf(api.CodeRejected, "commit change: %v", above)
	case errors.As(err, &already):
		return err
	case errors.As(err, &moved):
		return api.Errorf(api.CodeNoLeader, "%v", err)
	case errors.Is(err, consensus.ErrUnknownOutcome):
		return api.Errorf(api.CodeUnknown,
			"commit change: the leader changed or lost its quorum meanwhile: it may or may not have happened; look before you try again")
	case errors.Is(err, consensus.ErrStopped):
		return api.Errorf(api.CodeNoLeader, "this agent is stopping; ask another host")
	case errors.Is(err, context.DeadlineExceeded):
		return api.Errorf(api.CodeNoLeader, "reach a majority of voters: no answer in time; nothing was changed")
	}
	return err
}

// Rejection returns the API error for a command that the state machine rejected.
func Rejection(r *topology.Rejected) error {
	e := &api.Error{Code: api.CodeRejected, Message: r.Why, Missing: r.Missing}
	if r.Overtaken != "" { // the state machine names log indexes, which users never see
		e.Message = "apply " + r.Overtaken + ": it was changed by another apply or command meanwhile; nothing was applied; check that change, and try again"
	}
	switch r.Kind {
	case topology.RejectUnknown:
		e.Code = api.CodeNotFound
	case topology.RejectInvalid:
		e.Code = api.CodeInvalid
	}
	return e
}

// Refused reports whether err is a final answer, after which nothing was changed.
func Refused(err error) bool {
	switch api.CodeOf(APIError(err)) {
	case api.CodeRejected, api.CodeNotFound, api.CodeInvalid, api.CodeDenied:
		return true
	}
	return false
}
