package overview

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// causes follows the trouble of an app into the apps that it needs.
type causes struct {
	down  map[string]*topology.AppStatus // the apps that serve nothing
	hosts []api.Host
}

func newCauses(in Input) causes {
	c := causes{map[string]*topology.AppStatus{}, in.Hosts}
	for i, st := range in.Apps {
		if st.Ready == 0 && !isJob(st) && (appLevel(st) != Well || st.State == topology.AppStopped || st.Want == 0) {
			c.down[st.App] = &in.Apps[i]
		}
	}
	return c
}

// maxChain bounds the apps that one sentence names.
const maxChain = 4

// explain adds the app that is the likely cause of a trouble, and takes its remedy.
func (c causes) explain(st topology.AppStatus, t Trouble) Trouble {
	chain, text := []string{st.App}, "It"
	for len(chain) <= maxChain && t.Level != Notice && !hasOwnCause(st) {
		i := slices.IndexFunc(st.Needs, func(app string) bool { return c.down[app] != nil && !slices.Contains(chain, app) })
		if i < 0 {
			break
		}
		st = *c.down[st.Needs[i]]
		chain, text = append(chain, st.App), text+" needs "+st.App+", which"
	}
	if len(chain) == 1 {
		return t
	}
	root, state := shortApp(st, Critical, c.hosts), " is down. "
	if appLevel(st) == Well {
		root, state = idleApp(st), " is stopped."
	}
	t.Why, t.Advice, t.Command, t.Action = text+state+root.Why, root.Advice, root.Command, nil
	return t
}

// hasOwnCause reports whether an app would be down even if all others were well.
func hasOwnCause(st topology.AppStatus) bool {
	return st.State == topology.AppStopped || st.AwaitedJob != "" || !isJob(st) &&
		!slices.ContainsFunc(st.Copies, func(c topology.CopyStatus) bool { return c.NoPlace == "" && c.State != topology.CopyLost })
}

// idleApp describes an app of which a user has stopped or removed all copies.
func idleApp(st topology.AppStatus) Trouble {
	t := Trouble{Text: "App " + st.App + " is stopped.", Advice: "Start it:", Command: command("start", st.App)}
	if st.State != topology.AppStopped && len(st.Copies) == 0 {
		t.Advice, t.Command = "Give it a copy:", command("scale", st.App, "1")
	}
	return t
}
