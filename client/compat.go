package client

import (
	"errors"
	"fmt"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// This file is the only one that parses the message texts of agents, and it does so only for agents of earlier releases.

// isUnknownRoute reports whether err says that the agent, being of an earlier release, does not know the API route.
func isUnknownRoute(err error) bool {
	answer, ok := errors.AsType[*api.Error](err)
	return ok && answer.Code == api.CodeNotFound &&
		(strings.HasPrefix(answer.Message, "agent answered ") || strings.Contains(answer.Message, "no such action"))
}

// explainUnknownRoute replaces the error for an unknown API route by advice to upgrade. Other errors pass unchanged.
func explainUnknownRoute(err error) error {
	if isUnknownRoute(err) {
		return api.Errorf(api.CodeNotFound,
			"the agent that leads the mesh is of an earlier release and cannot answer this: upgrade the agents first (ganglion peers names the leader)")
	}
	return err
}

// explainUnknownHTTPMethod turns an unknown API route, or "405 Method Not Allowed", into advice to upgrade. Use it for calls
// that add a new HTTP method to an existing path.
func explainUnknownHTTPMethod(operation string, err error) error {
	if isUnknownRoute(err) || err != nil && strings.HasPrefix(err.Error(), "agent answered 405") {
		return fmt.Errorf("%s: this agent or the leader is of an earlier release; upgrade it (ganglion hosts shows the versions)", operation)
	}
	return err
}

// explainUnknownRole adds advice to upgrade when a leader of an earlier release refuses to create a token for a worker.
func explainUnknownRole(err error) error {
	if err != nil && strings.Contains(err.Error(), `for role "worker": `) {
		return api.Errorf(api.CodeOf(err),
			"create token: the leader is of an earlier release, which has no workers: upgrade the agents of all voters first (ganglion peers lists them)")
	}
	return err
}

// backfillStatusFields fills in the status fields that leaders up to release 0.2 do not send. It derives them from the message
// texts of those releases, which can no longer change, and keeps any field that the leader has set.
func backfillStatusFields(st *AppStatus) {
	var n int
	if _, err := fmt.Sscanf(st.Rollout.Reason, st.App+"/%d", &n); err == nil && st.FailedCopy == "" {
		st.FailedCopy = fmt.Sprintf("%s/%d", st.App, n)
	}
	for i, cp := range st.Copies {
		name := cp.ID
		if cp.Host != "" {
			name += " on " + cp.Host
		}
		if cause, _, _ := strings.Cut(cp.Why, " ("); st.WhyCopy == "" && cause != "" && strings.HasPrefix(st.Why, name+": "+cause) {
			st.WhyCopy = cp.ID
		}
		if _, rest, _ := strings.Cut(cp.Why, "waits for "); cp.DataWait == "" && strings.Contains(rest, "which has its data") {
			st.Copies[i].DataWait = "waits for " + rest
		}
	}
}

// backfillNotFoundKind fills in api.Error.Missing from the message text, because earlier releases do not send that field.
func backfillNotFoundKind(err error) error {
	if e, ok := errors.AsType[*api.Error](err); ok && e.Missing == "" {
		if _, kind, _ := strings.Cut(e.Message, ": there is no such "); kind == "app" || kind == "host" {
			e.Missing = kind
		}
	}
	return err
}
