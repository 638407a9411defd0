package planner

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// need holds a copy's requirements for a host.
type need struct {
	app     *appPlan
	key     topology.CopyKey
	spec    intent.App     // of the version to run
	keep    map[string]int // current ports, kept where possible
	ports   []string       // names of the spec's ports that take a port of the host, in order
	statics int            // how many of them are static
	moving  bool           // the copy stops on its current host first
	tried   []string       // hosts where it kept failing
	paced   bool           // skip hosts that are busy starting other copies
	busy    bool           // set by choose if it skipped such a host
	home    *topology.Home // the host that has its data; nil: it may have any
	group   *groupPlan     // with which it runs; nil: it may have any host
	goal    string         // the host to which a user moves it; empty: any
	stays   *hostPlan      // the host on which it may stay beside a rival; may be nil
	ranks   *ranking       // spares choose its pass over all hosts; may be nil

	lastResort bool // a cordoned host will do

	unknown map[levelCase]string // results of unknownFeature
}

// levelCase holds the inputs of unknownFeature that vary for one need.
type levelCase struct {
	levelsBehind uint
	hasHome      bool
}

func (a *appPlan) need(key topology.CopyKey, version string, keep map[string]int) *need {
	n := &need{app: a, key: key, spec: a.Versions[version], keep: keep, group: a.group}
	if h, ok := a.Home(key.N); ok && a.KeepsData() {
		n.home = &h
	}
	if i, ok := findCopy(a.copies, key.N); ok {
		n.goal = a.copies[i].Goal
	}
	if n.spec.Run.HostNetwork() {
		n.ports = slices.Sorted(maps.Keys(n.spec.ListenPorts()))
	}
	for _, name := range n.ports {
		if n.spec.Ports[name].Static != 0 {
			n.statics++
		}
	}
	return n
}

// unknownFeature names a feature of the copy that the host's agent would ignore, or returns "".
// It is computed once for all hosts of a level, because HasLiteral encodes the whole spec.
func (n *need) unknownFeature(h *hostPlan) string {
	if h.obs.LevelsBehind == 0 {
		return ""
	}
	key := levelCase{h.obs.LevelsBehind, n.home != nil}
	name, ok := n.unknown[key]
	if !ok {
		spec := n.spec
		if spec.Volumes = n.app.Spec.Volumes; key.hasHome {
			spec.Volumes = nil // a copy whose data is there already stays
		}
		name = h.obs.UnknownFeature(spec)
		if n.unknown == nil {
			n.unknown = map[levelCase]string{}
		}
		n.unknown[key] = name
	}
	return name
}

// filter is one reason why a host cannot have a copy. Check decides and Explain
// says why not, in words that follow "2 of 3 hosts ".
type filter struct {
	check   func(*need, *hostPlan) bool
	explain func(*need, *hostPlan) string
}

// hostFilters check a host's state, and capacityFilters its free resources. Both are constant,
// and ordered as a user would ask.
var hostFilters = []filter{
	{
		check:   (*need).mayHaveData,
		explain: func(n *need, _ *hostPlan) string { return "without its data, which is on " + n.home.Host },
	}, {
		check:   func(n *need, h *hostPlan) bool { return n.goal == "" || n.goal == h.Name },
		explain: func(n *need, _ *hostPlan) string { return "not " + n.goal + ", to which a user moves it" },
	}, {
		check:   func(_ *need, h *hostPlan) bool { return h.obs.Alive },
		explain: func(*need, *hostPlan) string { return "down" },
	}, {
		check:   func(_ *need, h *hostPlan) bool { return h.fresh && !h.obs.Suspect },
		explain: func(*need, *hostPlan) string { return "not heard from in time" },
	}, {
		check:   func(_ *need, h *hostPlan) bool { return h.Drain == topology.DrainNone },
		explain: func(_ *need, h *hostPlan) string { return "being emptied (drain)" },
	}, {
		check:   func(_ *need, h *hostPlan) bool { return h.obs.Disk == "" },
		explain: func(_ *need, h *hostPlan) string { return "unable to write to its disk (" + h.obs.Disk + ")" },
	}, {
		check:   (*need).cordonAllows,
		explain: func(_ *need, h *hostPlan) string { return "cordoned (" + h.cordon.Describe() + ")" },
	}, {
		check:   (*need).leaseAllows,
		explain: func(n *need, h *hostPlan) string { return n.leaseRefuses(h) },
	}, {
		check:   func(n *need, h *hostPlan) bool { return !slices.Contains(n.tried, h.Name) },
		explain: func(*need, *hostPlan) string { return "where it kept failing" },
	}, {
		check:   func(n *need, h *hostPlan) bool { return n.app.fit(h).refused == "" },
		explain: func(n *need, h *hostPlan) string { return "refused by " + n.app.fit(h).refused },
	}, {
		check:   (*need).rivalsAllow,
		explain: func(n *need, h *hostPlan) string { return "with " + n.app.rivalText(n.app.rivalOn(h), h) },
	},
}

var capacityFilters = []filter{
	{
		check: func(n *need, h *hostPlan) bool {
			if !h.Worker || n.home != nil && n.home.IsOn(h.Host) { // a copy whose data is there already stays
				return true
			}
			b, _ := n.app.Spec.Backup()
			return !b.AtHome()
		},
		explain: func(*need, *hostPlan) string { return "a worker, which makes no backups" },
	}, {
		check:   func(n *need, h *hostPlan) bool { return imageRefuses(n.spec.Run, h.obs) == "" },
		explain: func(n *need, h *hostPlan) string { return imageRefuses(n.spec.Run, h.obs) },
	}, {
		check: func(n *need, h *hostPlan) bool { return n.spec.Run.User == "" || h.obs.CanUser },
		explain: func(n *need, _ *hostPlan) string {
			return "unable to run copies as user " + strconv.Quote(n.spec.Run.User)
		},
	}, {
		check: func(n *need, h *hostPlan) bool {
			return !h.obs.NoServices || len(n.app.Spec.After)+len(n.spec.References()) == 0
		},
		explain: func(*need, *hostPlan) string {
			return `without service addresses (an agent of an earlier release, or services = "off")`
		},
	}, {
		check: func(n *need, h *hostPlan) bool { return n.unknownFeature(h) == "" },
		explain: func(n *need, h *hostPlan) string {
			return "with an agent of an earlier release, which knows no " + n.unknownFeature(h)
		},
	}, {
		check:   func(n *need, h *hostPlan) bool { return h.refusesMounts(n) == "" },
		explain: func(n *need, h *hostPlan) string { return h.refusesMounts(n) },
	}, {
		check:   func(n *need, h *hostPlan) bool { return h.lacksDevice(n) == "" },
		explain: func(n *need, h *hostPlan) string { return h.lacksDevice(n) },
	}, {
		check: func(n *need, h *hostPlan) bool { return h.givesNetwork(n) },
		explain: func(_ *need, h *hostPlan) string {
			return "unable to give a copy its own network (" + string(h.noNetwork()) + ")"
		},
	}, {
		check:   func(n *need, h *hostPlan) bool { return h.staticTaken(n) == "" },
		explain: func(n *need, h *hostPlan) string { return h.staticTaken(n) },
	}, {
		check: func(n *need, h *hostPlan) bool {
			return n.spec.Resources.CPU == 0 || n.spec.Resources.CPU <= h.freeCPU()
		},
		explain: func(n *need, h *hostPlan) string {
			return fmt.Sprintf("without enough CPU (needs %s, %s free)", cores(n.spec.Resources.CPU), cores(max(0, h.freeCPU())))
		},
	}, {
		check: func(n *need, h *hostPlan) bool {
			return n.spec.Resources.Memory == 0 || int64(n.spec.Resources.Memory) <= h.freeFor(n.key)
		},
		explain: func(n *need, h *hostPlan) string {
			return fmt.Sprintf("without enough memory (needs %s, %s free)", size(int64(n.spec.Resources.Memory)), size(h.freeFor(n.key)))
		},
	}, {
		check:   func(n *need, h *hostPlan) bool { return h.canAssign(n) },
		explain: func(*need, *hostPlan) string { return "without enough free ports" },
	},
}

func (h *hostPlan) givesNetwork(n *need) bool { return !n.spec.Run.OwnNetwork() || h.noNetwork() == "" }

func (h *hostPlan) refusesMounts(n *need) string {
	if len(n.spec.Mounts) > 0 && h.obs.Paths != nil && !h.obs.CanUser {
		return "unable to mount paths (its agent is not root)"
	}
	return h.obs.Paths.Refuses(h.Name, n.spec.Mounts).Text
}

// lacksDevice returns why a host cannot give a copy its devices, or "". An agent of an earlier release
// may have any device. A late report does not rule out a host on which the app runs.
func (h *hostPlan) lacksDevice(n *need) string {
	if h.obs.Paths == nil || h.obs.LevelsBehind > 0 {
		return ""
	}
	for _, device := range n.spec.Run.Devices {
		path, _ := intent.SplitDevice(device)
		switch p, known := h.obs.Paths.Find(path); {
		case p.Missing:
			return "without the device " + path + " (connect it, or load its module)"
		case !known && !slices.ContainsFunc(n.app.copies, func(c *copyPlan) bool { return c.host == h }):
			return "yet to report on " + path
		}
	}
	return ""
}

func (h *hostPlan) noNetwork() topology.NoNetwork {
	if h.obs.NoNetwork == "" && h.Block == 0 {
		return "copy_range has no block left for it; set a larger one with ganglion mesh set"
	}
	return h.obs.NoNetwork
}

// refuses returns why a host cannot have the copy, or "".
func (h *hostPlan) refuses(n *need) string {
	if why := firstRefusal(hostFilters, n, h); why != "" {
		return why
	}
	if !n.groupAllows(h) {
		return n.groupRefuses(h)
	}
	return firstRefusal(capacityFilters, n, h)
}

func firstRefusal(list []filter, n *need, h *hostPlan) string {
	for i := range list {
		if !list[i].check(n, h) {
			return list[i].explain(n, h)
		}
	}
	return ""
}

// accepts reports whether a host passes all filters.
func (h *hostPlan) accepts(n *need) bool {
	for i := range hostFilters {
		if !hostFilters[i].check(n, h) {
			return false
		}
	}
	return h.hasRoomFor(n)
}

// hasRoomFor reports whether there is room for the copy, whatever the host's state. A copy has
// none away from its group, so that it gets no new version there.
func (h *hostPlan) hasRoomFor(n *need) bool {
	if !n.groupAllows(h) {
		return false
	}
	for i := range capacityFilters {
		if !capacityFilters[i].check(n, h) {
			return false
		}
	}
	return true
}

// slack is the rounding tolerance in cores: sums of 0.1 are not exact.
const slack = 1e-9

func (h *hostPlan) freeCPU() float64 { return h.obs.CPU - h.cpu + slack }

func (h *hostPlan) freeMemory() int64 { return max(0, h.obs.Memory-h.memory-h.keptMemory) }

// freeFor returns freeMemory plus the memory reserved for the copy's own orphan.
func (h *hostPlan) freeFor(key topology.CopyKey) int64 {
	own := int64(0)
	if m := h.kept[key]; m != nil {
		own = m.Memory
	}
	return max(0, h.obs.Memory-h.memory-h.keptMemory+own)
}

func (h *hostPlan) staticTaken(n *need) string {
	if n.statics == 0 {
		return ""
	}
	for _, name := range n.ports {
		port := n.spec.Ports[name].Static
		if port == 0 {
			continue
		}
		if by, ok := h.ports[port]; ok {
			return fmt.Sprintf("with port %d taken by %s", port, by)
		}
		if by, ok := h.keeps(port, n.key); ok {
			return fmt.Sprintf("with port %d until %s has ended there", port, by)
		}
		if h.portTaken(port) {
			return fmt.Sprintf("with port %d taken by something else", port)
		}
	}
	return ""
}

// refusal sums up why no host can have the copy: "no host will do: of 3, 2 refused by
// zone != 'c'; 1 down".
func (sc *scheduler) refusal(n *need) string {
	if len(sc.view.hosts) == 0 {
		return "the mesh has no hosts"
	}
	if n.group.pinned() {
		return sc.groupWaitReason(n)
	}
	if n.home != nil {
		return sc.dataWaitReason(n)
	}
	return "no host will do: " + sc.refusalExcept(n, nil)
}

// refusalHere returns why a copy's own host cannot meet n.
func refusalHere(a *appPlan, c *copyPlan, n *need) string {
	c.host.free(a, c.Placement)
	why := c.host.refuses(n)
	c.host.take(a, c.Placement)
	return cmp.Or(why, "it does not fit")
}

// refusalExcept sums up why no host but own can have the copy.
func (sc *scheduler) refusalExcept(n *need, own *hostPlan) string {
	return sc.sumUp(own, func(h *hostPlan) string { return h.refuses(n) })
}

// sumUp sums up the refusals of all hosts but own.
func (sc *scheduler) sumUp(own *hostPlan, refuses func(*hostPlan) string) string {
	var order []string
	times, asked := map[string]int{}, 0
	for _, h := range sc.view.hosts {
		if h == own {
			continue
		}
		asked++
		why := refuses(h)
		if times[why] == 0 {
			order = append(order, why)
		}
		times[why]++
	}
	const most = 8 // reasons listed
	var b strings.Builder
	switch asked {
	case 0:
		return "there is no other host"
	case 1:
		return onlyHost(order[0], own != nil)
	}
	fmt.Fprintf(&b, "of %d, ", asked)
	for i, why := range order {
		if i == most {
			fmt.Fprintf(&b, "; and %d more reasons", len(order)-most)
			break
		}
		if i > 0 {
			b.WriteString("; ")
		}
		fmt.Fprintf(&b, "%d %s", times[why], why)
	}
	return b.String()
}

// onlyHost returns the explanation of a filter as a sentence about a single host.
func onlyHost(why string, other bool) string {
	subject := "the only host"
	if other {
		subject = "the only other host"
	}
	if what, ok := strings.CutPrefix(why, "with "); ok {
		return subject + " has " + what
	}
	return subject + " is " + why
}

func cores(n float64) string { return strconv.FormatFloat(math.Round(n*1e6)/1e6, 'f', -1, 64) }

// size prints bytes for people, rounded down.
func size(n int64) string {
	for _, u := range []struct {
		size int64
		name string
	}{{1 << 30, "GiB"}, {1 << 20, "MiB"}, {1 << 10, "KiB"}} {
		if n >= u.size && (n%u.size == 0 || n >= 10*u.size) {
			return strconv.FormatInt(n/u.size, 10) + u.name
		}
	}
	return strconv.FormatInt(n, 10) + "B"
}

// imageRefuses returns why a host cannot run the image of run, or "".
func imageRefuses(run intent.Run, h topology.HostObs) string {
	switch _, has := run.Layers[h.ImageArch]; {
	case run.Image == "":
	case h.NoImages:
		return "unable to run images (its agent is not root, may not mount, or is of an earlier release)"
	case h.ImageArch != "" && !has:
		return "of the architecture " + h.ImageArch + ", for which the mesh has no image (apply again to get it)"
	}
	return ""
}
