package client

import (
	"errors"
	"fmt"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// Only this file reads the sentences of agents, and only those of earlier releases.

// lacksRoute reports whether an agent of an earlier release does not know a request.
func lacksRoute(err error) bool {
	answer, ok := errors.AsType[*api.Error](err)
	return ok && answer.Code == api.CodeNotFound &&
		(strings.HasPrefix(answer.Message, "agent answered ") || strings.Contains(answer.Message, "no such action"))
}

// knownRoute explains the answer of an agent that does not know a request.
func knownRoute(err error) error {
	if lacksRoute(err) {
		return api.Errorf(api.CodeNotFound, "the agent that leads the mesh is of an earlier release and cannot answer this: upgrade the agents first (ganglion peers names the leader)")
	}
	return err
}

// fromOlderAgent is knownRoute for a path that earlier agents know with another method.
func fromOlderAgent(what string, err error) error {
	if lacksRoute(err) || err != nil && strings.HasPrefix(err.Error(), "agent answered 405") {
		return fmt.Errorf("%s: this agent or the leader is of an earlier release; upgrade it (ganglion hosts shows the versions)", what)
	}
	return err
}

// knownRole explains the refusal of a worker's token by a leader of an earlier release.
func knownRole(err error) error {
	if err != nil && strings.Contains(err.Error(), `for role "worker": `) {
		return api.Errorf(api.CodeOf(err), "create token: the leader is of an earlier release, which has no workers: upgrade the agents of all voters first (ganglion peers lists them)")
	}
	return err
}

// addLaterFields fills the fields of a status that leaders up to release 0.2 do not send.
// It matches their wording, which is final, and changes no field that the leader has set.
func addLaterFields(st *AppStatus) {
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

// addMissing is addLaterFields for an error.
func addMissing(err error) error {
	if e, ok := errors.AsType[*api.Error](err); ok && e.Missing == "" {
		if _, kind, _ := strings.Cut(e.Message, ": there is no such "); kind == "app" || kind == "host" {
			e.Missing = kind
		}
	}
	return err
}
