package api

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec"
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

// PartlyCommitted returns the error of operations that were committed in turn, after the one with the index failed has
// failed. It lists the operations that are left.
func PartlyCommitted(cause error, operations []Operation, failed int) error {
	list := func(operations []Operation) string {
		var texts []string
		for _, o := range operations {
			texts = append(texts, o.String())
		}
		return strings.Join(texts, ", ")
	}
	code := CodeOf(cause)
	switch code { // these two codes promise that nothing was changed
	case CodeNoLeader:
		code = CodeUnknown
	case CodeInvalid:
		code = CodeRejected
	}
	return Errorf(code, "%s: %v; already done: %s; left to do: %s", operations[failed], cause, list(operations[:failed]), list(operations[failed:]))
}

// SecretRollbackWarnings returns a warning for each secret that gets another value when an app that writes data goes from
// one declaration back to another. A database reads its password from a variable only at its first start.
func SecretRollbackWarnings(present, earlier intent.App) (lines []string) {
	for _, name := range slices.Sorted(maps.Keys(earlier.Secrets)) {
		from, to := present.Secrets[name], earlier.Secrets[name]
		if spec.WritesData(present) && from.Version != 0 && from.Version != to.Version && to.Certificate == "" {
			lines = append(lines, fmt.Sprintf("secret %s gets another value (v%d → v%d), and the data of %s may depend on the present one; "+
				"to keep that, apply the earlier files with the present value instead",
				name, from.Version, to.Version, present.Name))
		}
	}
	return lines
}
