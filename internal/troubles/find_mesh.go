package troubles

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
)

// findVoterTroubles finds missing voters, or the loss of the leader.
func (f troubleFinder) findVoterTroubles() []finding {
	voters := f.input.Mesh.Voters
	alive := f.hostsWith(func(h api.Host) bool { return h.Status == hostAlive && !hasBrokenDisk(h) })
	missing := slices.DeleteFunc(slices.Clone(voters), func(name string) bool { return slices.Contains(alive, name) })
	slices.SortFunc(missing, phrase.CompareNames)
	absent := finding{kind: VoterMissing, names: missing, suspects: hostRefs(missing...)}

	if f.input.Fault != nil {
		t := finding{kind: NoLeader, detail: " answers", why: noLeaderEffects}
		if l := f.input.Fault.Leaderless; l != nil && l.Gone() {
			t.detail, t.remedy = ": "+l.Cause(), &remedy{}
			t.remedy.advice, t.remedy.command = l.Advice()
		} else if len(missing) > 0 {
			t.why = phrase.JoinSentences(absent.renderForUser(f.now).Text, t.why)
		}
		return []finding{t}
	}

	if len(missing) == 0 || len(f.input.Hosts) == 0 {
		return nil
	}
	left := len(voters) - len(missing)
	absent.why = fmt.Sprintf("%d of %d voters are left. If one more is lost, the mesh cannot elect a leader.", left, len(voters))
	if spare := left - (len(voters)/2 + 1); spare > 0 {
		absent.why = fmt.Sprintf("%d of %d voters are left; %d more may be lost.", left, len(voters), spare)
	}
	return []finding{absent}
}

const noLeaderEffects = "Copies run on and are restarted, but nothing is moved or changed, and singletons stop. A leader needs a majority of the voters."

// findSuspendedAutomation reports why the mesh is not moving copies automatically. Either so many hosts look unhealthy that
// moves are suspended (the failure gate, S9), or an operator has run "ganglion freeze".
func (f troubleFinder) findSuspendedAutomation() (out []finding) {
	m := f.input.Mesh
	// Moves are suspended because many hosts look unhealthy. That matters only if some host is really lost; otherwise
	// nothing needs to move, and the suspension ends by itself.
	if lost := f.hostsWith(isLost); m.GateShut && len(lost) > 0 {
		out = append(out, finding{kind: GateShut, why: phrase.FormatAsSentence(m.Held), suspects: hostRefs(lost...)})
	} else if m.Held != "" {
		out = append(out, finding{kind: MovesHeld, why: phrase.FormatAsSentence(m.Held)})
	}

	if m.Frozen == nil {
		return out
	}
	t := finding{kind: Frozen, detail: "The mesh is", why: "No copy is moved and no reflex acts; copies that exit are still restarted."}
	if n := len(m.Frozen.Apps); n > 0 {
		t.detail = phrase.Plural(n, "App ", "Apps ") + phrase.List(m.Frozen.Apps) + phrase.Plural(n, " is", " are")
	}
	if m.Frozen.Hard {
		t.why = "No copy is moved, no reflex acts, and copies that exit are not restarted."
	}
	return append(out, t)
}

// findFailingWebhooks finds each notify webhook to which messages cannot be delivered.
func (f troubleFinder) findFailingWebhooks() (out []finding) {
	for _, n := range f.input.Mesh.Notifies {
		t := finding{kind: NotifyFails, names: []string{n.Name}, detail: phrase.Count(n.Unsent, "trouble", "troubles"), why: phrase.FormatAsSentence(n.Failure)}
		if n.Heartbeat != 0 {
			t.detail = "its heartbeat"
		}
		if n.Failure != "" {
			out = append(out, t)
		}
	}
	return out
}

// findExpiringTokens finds the operators' API tokens that expire soon.
func (f troubleFinder) findExpiringTokens() (out []finding) {
	for _, t := range f.input.Mesh.ExpiringTokens {
		out = append(out, finding{
			kind: TokenExpires, names: []string{t.Operator},
			detail: "on " + t.Expires.Format(time.DateOnly), why: "It is in use, and its commands will fail.",
		})
	}
	return out
}

// findUnconfinedTokens finds the tokens for some apps that were made before such tokens were confined by default.
func (f troubleFinder) findUnconfinedTokens() (out []finding) {
	for _, t := range f.input.Mesh.UnconfinedTokens {
		out = append(out, finding{
			kind: TokenUnconfined, names: []string{t.Operator}, detail: t.ID,
			why: "It is limited to some apps, but can run them as root on any host.",
		})
	}
	return out
}

// findMaintenance finds a reboot or an upgrade of hosts that has failed, or is under way.
func (f troubleFinder) findMaintenance() []finding {
	i := slices.IndexFunc(f.input.Hosts, func(h api.Host) bool { return h.Maintenance != nil })
	if i < 0 {
		return nil
	}
	m := *f.input.Hosts[i].Maintenance
	t := finding{kind: Maintenance, hosts: []string{f.input.Hosts[i].Name}, detail: string(m.Step), why: phrase.FormatAsSentence(m.Why)}
	if m.Active() {
		return []finding{t}
	}
	t.kind = MaintenanceStopped
	if rest := hostsAwaitingMaintenance(m); len(rest) > 0 {
		t.why = phrase.JoinSentences(t.why, phrase.FormatHostList(rest)+phrase.Plural(len(rest), " was", " were")+" not touched.")
	}
	return []finding{t}
}

// MaintenanceAdvice says what to do after a reboot or an upgrade has ended early.
func MaintenanceAdvice(m topology.MaintenanceStatus) string {
	advice := "see ganglion why " + m.Host
	if rest := hostsAwaitingMaintenance(m); len(rest) > 0 && m.Step == topology.StepReboot {
		advice += "; to go on with the other hosts: ganglion reboot " + strings.Join(rest, " ")
	}
	if m.Outcome == topology.MaintenanceFailed {
		advice += "; to dismiss this: ganglion " + string(m.Step) + " --cancel"
	}
	return advice
}

func hostsAwaitingMaintenance(m topology.MaintenanceStatus) []string {
	return slices.DeleteFunc(slices.Clone(m.Pending), func(host string) bool { return host == m.Host })
}
