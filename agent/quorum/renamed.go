package quorum

import (
	"github.com/ganglion-mesh/ganglion/agent/api"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use NewerLogElsewhereError.
type ElsewhereError = NewerLogElsewhereError

// Deprecated: Use LocalStateForRecovery.
func (r *Recoverer) Survey() (api.Survey, error) { return r.LocalStateForRecovery() }
