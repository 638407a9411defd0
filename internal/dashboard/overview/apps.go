package overview

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/troubles/statustext"
)

// App is one app of an Overview.
type App struct {
	Name    string         `json:"name"`
	Project string         `json:"project,omitempty"` // name of the group of apps that it was applied with, such as a Compose project
	Kind    string         `json:"kind"`
	Version string         `json:"version"`
	State   string         `json:"state"` // the app's state, followed by the rollout phase if there is one to show
	Level   troubles.Level `json:"level"`
	Why     string         `json:"why,omitempty"`
	Ready   int            `json:"ready"`
	Want    int            `json:"want"`
	Usage
	Address Address `json:"address,omitzero"`  // its first route, or else the address of one ready copy
	Service string  `json:"service,omitempty"` // the name by which the hosts of the mesh reach it
	Traffic string  `json:"traffic,omitempty"` // summary of the request rate, errors and latency, if the app has routes
	Roles   string  `json:"roles,omitempty"`   // text that says which copy has which role, such as database primary
	Copies  []Copy  `json:"copies"`
	// Created distinguishes the app from a deleted app of the same name.
	Created uint64 `json:"created,omitempty"`
	// AwaitsData is set while the app must stay stopped, because apply --copy-data has yet to copy its files.
	AwaitsData bool `json:"awaits_data,omitempty"`
}

// Copy is one copy of an App.
type Copy struct {
	ID      string        `json:"id"`
	Host    string        `json:"host,omitempty"`
	Mark    CopyCondition `json:"mark"`
	State   string        `json:"state"`
	Version string        `json:"version"`
	Why     string        `json:"why,omitempty"`
	Since   time.Time     `json:"since,omitzero"`
	Usage
	Address Address `json:"address,omitzero"`
	OwnAddr string  `json:"own_addr,omitempty"` // the copy's IP address, if it has a network of its own
	Mirror  string  `json:"mirror,omitempty"`   // the mirror's status as text; empty if the app declares no mirror
	Backup  string  `json:"backup,omitempty"`
	// Stopped is set if a user or a reflex has stopped the copy, even if its process has not ended yet or its host is lost.
	Stopped bool `json:"stopped,omitempty"`
	// Restarts counts the restarts in each of the last 60 minutes, the oldest first. It is nil if there were none.
	Restarts []int `json:"restarts,omitempty"`
}

// CopyCondition is the condition of a copy, which the dashboard shows as a coloured square.
type CopyCondition string

// The values of Mark.
const (
	MarkReady   CopyCondition = "ready"
	MarkWaiting CopyCondition = "waiting" // starting, stopping or unhealthy
	MarkFailed  CopyCondition = "failed"  // failing, lost or without a host
	MarkStopped CopyCondition = "stopped"
)

// Address is the address of a copy's main port, as text and as a link.
type Address struct {
	Text string `json:"text"`
	URL  string `json:"url,omitempty"` // set only if the port is named http or https
}

func buildApps(in Input, v troubles.Verdict, now time.Time) []App {
	out := make([]App, 0, len(in.Apps))
	for _, st := range in.Apps {
		a := App{
			Name: st.App, Project: st.Set, Kind: st.Kind, Version: st.Version, State: string(st.State), Level: v.WorstSeverityOfApp(st), Why: v.Reason(st),
			Ready: st.Ready, Want: st.Want, Created: st.Created, AwaitsData: st.AwaitsData, Copies: make([]Copy, 0, len(st.Copies)),
		}
		if st.State == topology.AppRolling && st.Rollout.Phase != "" && st.Rollout.Phase != topology.PhaseRolling {
			a.State += " (" + string(st.Rollout.Phase) + ")"
		}

		if s := st.Service; s != nil {
			if a.Service = s.Name; len(s.Ports) > 0 {
				a.Service = fmt.Sprintf("%s:%d", s.Name, s.Ports[mainPort(s.Ports)])
			}
		}
		if len(st.Routes) > 0 {
			if a.Address.Text = st.Routes[0].String(); !st.Routes[0].Wildcard() {
				a.Address.URL = st.Routes[0].URL
			}
		}
		a.Traffic, a.Roles = in.Traffic[st.App], statustext.DescribeCopiesByRole(st)

		for _, cs := range st.Copies {
			c := newCopy(cs)
			if cs.Network == intent.NetworkOwn {
				c.OwnAddr, c.Address = cs.Addr, addressOfNamespacedCopy(cs, st.Service)
			}
			c.Restarts = in.History.restartsByMinute(cs.ID, now)
			c.Mirror, c.Backup = describeMirrorAndBackup(troubles.DataOf(st, cs.ID), now)
			if cs.Pid != 0 && cs.State != topology.CopyLost {
				c.Usage = in.Usage[CopyOnHost{cs.Host, cs.ID}]
			}
			if a.Address.Text == "" && cs.Ready && cs.Role != topology.RoleStandby {
				a.Address = c.Address
			}
			a.Usage, a.Copies = a.plus(c.Usage), append(a.Copies, c)
		}
		out = append(out, a)
	}
	sortApps(out)
	return out
}

// sortApps sorts apps by project and name. Projects with troubles come first, and so do the troubled apps within each
// project.
func sortApps(apps []App) {
	worst := map[string]troubles.Level{}
	for _, a := range apps {
		if level, ok := worst[a.Project]; !ok || a.Level.Compare(level) < 0 {
			worst[a.Project] = a.Level
		}
	}
	slices.SortStableFunc(apps, func(a, b App) int {
		return cmp.Or(worst[a.Project].Compare(worst[b.Project]), strings.Compare(a.Project, b.Project),
			a.Level.Compare(b.Level), phrase.CompareNames(a.Name, b.Name))
	})
}

func (u Usage) plus(o Usage) Usage {
	u.Memory += o.Memory
	if u.CPU == nil {
		u.CPU = o.CPU
	} else if o.CPU != nil {
		u.CPU = new(*u.CPU + *o.CPU)
	}
	return u
}

func newCopy(cs topology.CopyStatus) Copy {
	c := Copy{ID: cs.ID, Host: cs.Host, Mark: MarkWaiting, State: string(cs.State), Version: cs.Version, Why: cs.Why, Since: cs.Since, Address: addressOf(cs)}
	switch {
	case troubles.Stuck(cs):
		c.Mark = MarkFailed
	case cs.Ready:
		c.Mark, c.State = MarkReady, "ready"
	case cs.Done:
		c.Mark, c.State = MarkStopped, "done"
	case cs.State == topology.CopyStopped:
		c.Mark = MarkStopped
	case cs.State == topology.CopyRunning:
		c.State = "not ready"
	}
	c.Stopped = cs.Stop != "" || cs.State == topology.CopyStopped && !cs.Done
	c.State += statustext.Roles(cs)
	return c
}

// mainPort returns the name of the port to show: http or https if there is such a port, and else the first in alphabetical
// order.
func mainPort[V any](ports map[string]V) string {
	for _, name := range []string{"http", "https"} {
		if _, ok := ports[name]; ok {
			return name
		}
	}
	return slices.Min(slices.Collect(maps.Keys(ports)))
}

// addressOf returns the address of a copy's main port. It avoids the service address, which only the hosts of the mesh can
// reach.
func addressOf(cs topology.CopyStatus) Address {
	ip, err := netip.ParseAddr(cs.Addr)
	if err != nil || len(cs.Ports) == 0 {
		return Address{}
	}
	port := mainPort(cs.Ports)
	return addressWithLink(port, netip.AddrPortFrom(ip.WithZone(""), uint16(cs.Ports[port])))
}

// addressOfNamespacedCopy returns the address to show for a copy with a network of its own: a published port if there is one. Only a
// port that is reachable from outside the hosts gets a link.
func addressOfNamespacedCopy(cs topology.CopyStatus, s *topology.ServiceStatus) Address {
	if s == nil || len(s.Published) == 0 {
		return Address{Text: addressOf(cs).Text}
	}
	port := mainPort(s.Published)
	switch published := s.PublishedAt(cs, port); {
	case !published.IsValid():
		return Address{}
	case published.Addr().IsLoopback():
		return Address{Text: published.String()}
	default:
		return addressWithLink(port, published)
	}
}

// addressWithLink formats an IP address and port as an Address, with a URL if the port is named http or https.
func addressWithLink(port string, addr netip.AddrPort) Address {
	a := Address{Text: addr.String()}
	if port == "http" || port == "https" {
		a.URL = port + "://" + a.Text + "/"
	}
	return a
}

// Restart returns the action that restarts an app, or one copy such as "web/2".
func Restart(target string) troubles.Action {
	a := troubles.Action{Label: "Restart", Question: "Restart " + target + "?"}
	app, n, one := strings.Cut(target, "/")
	if a.Path = troubles.AppActionURLPath(app, "restart"); one {
		a.Path += "?copy=" + n
	}
	return a
}

// ResourceUsageByCopy returns the CPU and memory usage of each copy, computed from two readings and the time between them.
func ResourceUsageByCopy(before, after []api.HostUsage, interval time.Duration) map[CopyOnHost]Usage {
	used := map[CopyOnHost]float64{}
	for _, h := range before {
		for _, c := range h.Copies {
			used[CopyOnHost{h.Host, c.ID}] = c.CPUSeconds
		}
	}
	out := map[CopyOnHost]Usage{}
	for _, h := range after {
		for _, c := range h.Copies {
			place, u := CopyOnHost{h.Host, c.ID}, Usage{Memory: c.Memory}
			if earlier, ok := used[place]; ok && earlier <= c.CPUSeconds && interval > 0 {
				u.CPU = new((c.CPUSeconds - earlier) / interval.Seconds())
			}
			out[place] = u
		}
	}
	return out
}

// describeMirrorAndBackup describes the mirror and the backup of a copy. Each is empty unless it is declared.
func describeMirrorAndBackup(d topology.CopyData, now time.Time) (mirror, backup string) {
	if d.Mirror != nil {
		mirror = statustext.Mirror(*d.Mirror, now)
	}
	if d.Backup != nil {
		backup = statustext.Backup(*d.Backup, now)
	}
	return mirror, backup
}
