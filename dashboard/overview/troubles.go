package overview

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// Trouble is one thing that is wrong.
type Trouble struct {
	Level   Level    `json:"level"`
	Text    string   `json:"text"` // one sentence
	Why     string   `json:"why,omitempty"`
	Output  []string `json:"output,omitempty"` // the last lines of the copy that failed
	Advice  string   `json:"advice,omitempty"`
	Command string   `json:"command,omitempty"` // follows Advice
	Action  *Action  `json:"action,omitempty"`  // does what Command does
	App     string   `json:"app,omitempty"`
	Copy    string   `json:"copy,omitempty"`

	// key identifies a critical trouble whose Text can change in more than its numbers; see Alarm.
	key string
}

// Action is a change that one POST to the API makes.
type Action struct {
	Label    string `json:"label"`
	Question string `json:"question"`
	Path     string `json:"path"`
	Body     any    `json:"body"`
}

// The values of api.Host.Status that matter here.
const (
	hostAlive   = "alive"
	hostSuspect = "suspect"
	hostFailed  = "failed"
)

// fullDisk is the used share of a disk from which it is a trouble.
const fullDisk = 0.95

// troubles lists the troubles, the worst first. Within a level, causes stand before effects:
// the mesh, hosts, voters, then apps.
func (v Verdicts) troubles(now time.Time) []Trouble {
	in := v.in
	if in.Fault != nil && !in.Fault.NoLeader {
		return []Trouble{{Level: Critical, Text: "The agent does not answer.", Why: sentence(in.Fault.Error), Advice: "Apps run on without it. This view goes on when the agent is back."}}
	}
	all := slices.Concat(maintenanceTroubles(in.Hosts), lostHosts(in), leaderTroubles(in), hostNotes(in.Hosts), fullDisks(in.Hosts), powerCuts(in, now))
	if in.Fault == nil {
		all = slices.Concat(unreachable(in), meshTroubles(in.Mesh), all, liveTroubles(in.Mesh.Live), choreTroubles(in.Mesh.BackupChores), NotifyTroubles(in.Mesh), v.appTroubles(now))
	}
	slices.SortStableFunc(all, func(a, b Trouble) int { return a.Level.compare(b.Level) })
	return append([]Trouble{}, all...)
}

func hostsWith(hosts []api.Host, match func(api.Host) bool) (names []string) {
	for _, h := range hosts {
		if match(h) {
			names = append(names, h.Name)
		}
	}
	return names
}

// leaderTroubles reports missing voters, or the loss of the leader.
func leaderTroubles(in Input) []Trouble {
	voters := in.Mesh.Voters
	alive := hostsWith(in.Hosts, func(h api.Host) bool { return h.Status == hostAlive })
	missing := slices.DeleteFunc(slices.Clone(voters), func(name string) bool { return slices.Contains(alive, name) })
	slices.SortFunc(missing, compareNames)
	absent := plural(len(missing), "Voter ", "Voters ") + list(missing) + plural(len(missing), " is", " are") + " missing."
	if in.Fault != nil {
		t := Trouble{
			Level: Critical, Text: "No leader answers.",
			Why:    "Copies run on and are restarted, but nothing is moved or changed, and singletons stop. A leader needs a majority of the voters.",
			Advice: "Bring the voters back. This host's own copies:", Command: command("status", "--local"),
		}
		if l := in.leaderless(); l != nil && l.Gone() {
			t.Text = "No leader: " + l.Cause() + "."
			t.Advice, t.Command = l.Advice()
		} else if len(missing) > 0 {
			t.Why = absent + " " + t.Why
		}
		return []Trouble{t}
	}
	if len(missing) == 0 {
		return nil
	}
	left := len(voters) - len(missing)
	why := fmt.Sprintf("%d of %d voters are left. If one more is lost, the mesh has no leader.", left, len(voters))
	if spare := left - (len(voters)/2 + 1); spare > 0 {
		why = fmt.Sprintf("%d of %d voters are left; %d more may be lost.", left, len(voters), spare)
	}
	return []Trouble{{Level: Warning, Text: absent, Why: why, Advice: "Bring the host back, or join another. The voters:", Command: command("peers")}}
}

// meshTroubles reports the failure gate and a freeze.
func meshTroubles(m api.Mesh) (out []Trouble) {
	if m.GateShut {
		out = append(out, Trouble{
			Level: Warning, Text: "The failure gate is shut: lost hosts keep their copies.", Why: sentence(m.Held),
			Advice: "Check the network, or remove the hosts that are gone for good. They are listed by:", Command: command("hosts"),
		})
	} else if m.Held != "" {
		out = append(out, Trouble{Level: Warning, Text: "No copy is moved for now.", Why: sentence(m.Held)})
	}
	if f := m.Frozen; f != nil {
		t := Trouble{
			Level: Warning, Text: "The mesh is frozen.", Why: "No copy is moved and no reflex acts; copies that exit are still restarted.",
			Advice: endFreeze, Command: command("thaw"),
			Action: &Action{Label: "Thaw", Question: "End the freeze?", Path: "/v1/thaw", Body: api.ThawRequest{}},
		}
		if n := len(f.Apps); n > 0 {
			t.Text = plural(n, "App ", "Apps ") + list(f.Apps) + plural(n, " is", " are") + " frozen."
		}
		if f.Hard {
			t.Why = "No copy is moved, no reflex acts, and copies that exit are not restarted."
		}
		out = append(out, t)
	}
	return out
}

// lostHosts reports each lost host with the copies that wait for it. Many lost hosts are one
// trouble.
func lostHosts(in Input) (out []Trouble) {
	lost := hostsWith(in.Hosts, func(h api.Host) bool { return h.Status == hostFailed && !awayOnPurpose(h) })
	size := 1
	if len(lost) > maxListed {
		size = len(lost)
	}
	for names := range slices.Chunk(lost, size) {
		n := len(names)
		t := Trouble{
			Level: Warning, Text: hostsNamed(names) + plural(n, " is", " are") + " lost.",
			Advice: "Bring it back. If it is gone for good:", Command: command("remove", names[0], "--force"),
		}
		if n > 1 {
			t.Advice, t.Command = "Check their network and power. They are listed by:", command("hosts")
		}
		switch waiting := waitingFor(in.Apps, names); {
		case in.Fault != nil:
			t.Advice, t.Command = "", "" // the trouble about the leader has the remedy
		case len(waiting) > 0:
			t.Why = list(waiting) + plural(len(waiting), " waits", " wait") + " for " + plural(n, "it.", "them.")
		default:
			t.Why = "No copy waits for " + plural(n, "it.", "them.")
		}
		out = append(out, t)
	}
	return out
}

// waitingFor lists the copies that are down with one of the hosts, or have no other place.
func waitingFor(apps []topology.AppStatus, hosts []string) (ids []string) {
	for _, st := range apps {
		for _, c := range st.Copies {
			if slices.Contains(hosts, c.WaitsFor) || st.Want > 0 && c.State == topology.CopyLost && slices.Contains(hosts, c.Host) {
				ids = append(ids, c.ID)
			}
		}
	}
	return ids
}

// hostNotes reports the notes of hosts that are not lost, each note once. A note names its cause
// first, and then the remedy.
func hostNotes(hosts []api.Host) (out []Trouble) {
	byNote := map[string][]string{}
	for _, h := range hosts {
		if h.Note != "" && h.Status != hostFailed {
			byNote[h.Note] = append(byNote[h.Note], h.Name)
		}
	}
	for _, note := range slices.Sorted(maps.Keys(byNote)) {
		end := len(note)
		for _, separator := range []string{": ", "; "} {
			if i := strings.Index(note, separator); i >= 0 {
				end = min(end, i)
			}
		}
		t := Trouble{Level: Warning, Text: sentence(hostsNamed(byNote[note]) + ": " + note[:end]), Advice: sentence(strings.TrimLeft(note[end:], ":; "))}
		if t.Advice == "" {
			t.Advice, t.Command = "See what led to it:", command("why", byNote[note][0])
		}
		out = append(out, t)
	}
	return out
}

func fullDisks(hosts []api.Host) []Trouble {
	names := hostsWith(hosts, func(h api.Host) bool { return h.Status != hostFailed && h.Vitals.Disk >= fullDisk })
	if len(names) == 0 {
		return nil
	}
	return []Trouble{{
		Level: Warning, Text: hostsNamed(names) + plural(len(names), " has", " have") + " almost no disk space left.",
		Why:    fmt.Sprintf("The disk below data_dir is more than %.0f %% full. A host with a full disk gets no new copies.", 100*fullDisk),
		Advice: "Free some space.",
	}}
}

// powerCuts reports the hosts that have just booted without an orderly shutdown.
func powerCuts(in Input, now time.Time) []Trouble {
	names := hostsWith(in.Hosts, func(h api.Host) bool {
		b, ok := in.History.boots[h.Name]
		return ok && !b.clean && now.Sub(b.at) < recently
	})
	if len(names) == 0 {
		return nil
	}
	return []Trouble{{
		Level: Notice, Text: fmt.Sprintf("%s booted in the last %.0f minutes.", hostsNamed(names), recently.Minutes()),
		Why: noShutdown, Advice: "See the events:", Command: command("why", names[0]),
	}}
}

const noShutdown = "No orderly shutdown came before the boot, so writes that were not flushed may be lost."
