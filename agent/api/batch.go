package api

import (
	"encoding/json"
	"strings"
)

// BatchAction is what an Operation does.
type BatchAction string

// The actions of an Operation. Each takes the body, and gives the answer, of the route of that name below /v1/apps/{app}.
const (
	BatchStop     BatchAction = "stop"
	BatchStart    BatchAction = "start"
	BatchRestart  BatchAction = "restart"
	BatchDismiss  BatchAction = "dismiss"
	BatchBackup   BatchAction = "backup"
	BatchRollback BatchAction = "rollback"
	BatchMove     BatchAction = "move"
	BatchRecover  BatchAction = "recover"
	BatchDelete   BatchAction = "delete" // as DELETE /v1/apps/{app}

	// BatchRollbackSecret makes an earlier value of a secret current, and starts no rollout. Its body is a
	// SecretRollbackRequest, and its answer a SetSecretResponse.
	BatchRollbackSecret BatchAction = "rollback_secret"
)

// Operation is one change in a BatchRequest.
type Operation struct {
	Action BatchAction     `json:"action"`
	Target string          `json:"target"` // an app, a copy such as db/0, or a secret
	Body   json.RawMessage `json:"body,omitempty"`
}

// String describes the operation, as in "stop web".
func (o Operation) String() string {
	return strings.ReplaceAll(string(o.Action), "_", " ") + " " + o.Target
}

// SecretRollbackRequest is the body of an Operation with BatchRollbackSecret.
type SecretRollbackRequest struct {
	To int `json:"to"` // the version of the value
}

// BatchRequest is the body of POST /v1/batch. The leader checks the operations in order, each against the state that the
// earlier ones leave. If it refuses one, it commits none.
type BatchRequest struct {
	Operations []Operation `json:"operations"`
	// Project says that the operations stand for a whole project. The leader then refuses them if they leave out a part of it
	// that the caller's token does not cover.
	Project string `json:"project,omitempty"`
	DryRun  bool   `json:"dry_run,omitempty"` // only check the operations, and describe them
}

// BatchResponse is the answer to a BatchRequest.
type BatchResponse struct {
	Results []json.RawMessage `json:"results"` // the answer to each operation
}
