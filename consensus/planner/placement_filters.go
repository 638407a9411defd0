package planner

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/hardening"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// placementRequest holds a copy's requirements for a host.
type placementRequest struct {
	app             *appPlan
	key             topology.CopyKey
	version         string         // the version to run
	spec            intent.App     // the spec of the version to run
	currentPorts    map[string]int // current ports, kept where possible
	ports           []string       // sorted names of the spec's ports that need a port on the host
	staticPortCount int            // how many of the needed host ports have a fixed number
	moving          bool           // the copy stops on its current host first
	avoidHosts      []string       // hosts to avoid, such as those where the copy kept failing
	paced           bool           // skip hosts that are busy starting other copies
	skippedBusyHost bool           // set by choose if it skipped a host that is busy with other starts
	home            *state.Home    // the host that has the copy's data; nil if no data binds the copy
	homePath        string         // a mounted path of the home whose files bind the copy; empty if there is none
	networkPaths    []string       // mounted paths that must be on a network file system, as on the copy's present host
	carriesFiles    bool           // the host must receive the copy's directory, unless it is the present host
	group           *appGroup      // the group that the copy runs with; nil if there is none
	requestedHost   string         // the host to which a user moves the copy; empty if any host will do
	mayStayOn       *hostPlan      // a host where the copy may stay despite place.avoid or a cordon; may be nil
	ranking         *hostRanking   // presorted hosts, so that the scheduler need not scan all of them; may be nil

	program state.ProgramObs      // the architecture that the program in the spec's package needs
	lacks   map[string]state.Lack // what hosts lack to run the spec, by host

	lastResort bool // a cordoned host is acceptable

	unknownFeatures map[uint]string     // cached results of featureUnsupportedBy, by HostObs.LevelsBehind
	sandbox         []hardening.Setting // cached settings of spec.Sandbox
}

// placementRequestFor returns the requirements of a copy at a version. currentPorts are reused where possible.
func (a *appPlan) placementRequestFor(key topology.CopyKey, version string, currentPorts map[string]int) *placementRequest {
	a.view.needsAllApps = true // the copies of all apps decide what is free on a host
	n := &placementRequest{app: a, key: key, version: version, spec: a.Versions[version], currentPorts: currentPorts, group: a.group}
	n.program, n.lacks = a.programOf(n.spec.Run), a.lacksOf(version)
	if h, ok := a.DataLocation(key.N); ok && a.KeepsData() {
		n.home = &h
	}
	if i, ok := findCopy(a.copies, key.N); ok {
		n.requestedHost, n.carriesFiles = a.copies[i].Goal, a.copies[i].carriesFiles()
	}
	n.bindToFiles()
	if n.spec.Run.HostNetwork() {
		n.ports = slices.Sorted(maps.Keys(n.spec.ListenPorts()))
	}
	for _, name := range n.ports {
		if n.spec.Ports[name].Static != 0 {
			n.staticPortCount++
		}
	}
	return n
}

// programOf returns what the leader knows of the packaged program that an app runs. The zero value admits all hosts.
func (a *appPlan) programOf(run intent.Run) state.ProgramObs {
	if program, ok := state.PackagedProgramOf(run); ok {
		return a.programs[program]
	}
	return state.ProgramObs{}
}

// agentBelowFloor describes a host for which HostObs.BelowFloor is true.
const agentBelowFloor = "an agent of a release before " + state.MinRelease + " (upgrade it)"

// floorAllows reports whether a host's release lets it run the copy. A host below the floor keeps the copies that it
// has, at their versions.
func (r *placementRequest) floorAllows(h *hostPlan) bool {
	if !h.obs.BelowFloor() {
		return true
	}
	c := r.app.copyByNumber(r.key.N)
	return c != nil && c.host == h && c.Version == r.version
}

// featureUnsupportedBy names a feature in the copy's spec that the host's older agent would ignore, or returns "". The check
// walks the whole spec, which is slow. Hosts with the same mesh level therefore share a cached result.
func (r *placementRequest) featureUnsupportedBy(h *hostPlan) string {
	if h.obs.LevelsBehind == 0 {
		return ""
	}

	name, ok := r.unknownFeatures[h.obs.LevelsBehind]
	if !ok {
		name = h.obs.UnknownFeature(r.spec)
		if r.unknownFeatures == nil {
			r.unknownFeatures = map[uint]string{}
		}
		r.unknownFeatures[h.obs.LevelsBehind] = name
	}
	return name
}

// filter is one condition that a host must meet to get a copy. check tests the condition, and explain describes its
// failure in words that follow "2 of 3 hosts ".
type filter struct {
	check   func(*placementRequest, *hostPlan) bool
	explain func(*placementRequest, *hostPlan) string
	has     bool // see hostRefusal
}

// hostRefusal is why a host cannot have a copy. The zero value means that it can.
type hostRefusal struct {
	text string
	has  bool // the text names what the host has, and not what it is
}

// String returns words that follow "2 of 3 hosts ".
func (r hostRefusal) String() string {
	if r.has {
		return "with " + r.text
	}
	return r.text
}

// hostFilters check a host's state, and capacityFilters its free resources. Both lists are constant. Their order
// decides which refusal a user sees.
var hostFilters = []filter{
	{
		check: (*placementRequest).homeAllows,
		explain: func(n *placementRequest, _ *hostPlan) string {
			return "without its data, which is on " + n.home.Host
		},
	}, {
		check: func(n *placementRequest, h *hostPlan) bool { return n.requestedHost == "" || n.requestedHost == h.Name },
		explain: func(n *placementRequest, _ *hostPlan) string {
			return "not " + n.requestedHost + ", to which a user moves it"
		},
	}, {
		check:   func(_ *placementRequest, h *hostPlan) bool { return h.obs.Alive },
		explain: func(*placementRequest, *hostPlan) string { return "down" },
	}, {
		check:   func(_ *placementRequest, h *hostPlan) bool { return h.reporting && !h.obs.Suspect },
		explain: func(*placementRequest, *hostPlan) string { return "not heard from in time" },
	}, {
		check: func(n *placementRequest, h *hostPlan) bool {
			return h.Drain == topology.DrainNone || n.returnsToHost(h)
		},
		explain: func(_ *placementRequest, h *hostPlan) string { return "being emptied (drain)" },
	}, {
		check: func(_ *placementRequest, h *hostPlan) bool { return h.obs.Disk == "" },
		explain: func(_ *placementRequest, h *hostPlan) string {
			return "unable to write to its disk (" + h.obs.Disk + ")"
		},
	}, {
		check:   (*placementRequest).cordonAllows,
		explain: func(_ *placementRequest, h *hostPlan) string { return "cordoned (" + h.cordon.Describe() + ")" },
	}, {
		check:   (*placementRequest).leaseAllows,
		explain: func(n *placementRequest, h *hostPlan) string { return n.leaseRefusal(h) },
	}, {
		check:   func(n *placementRequest, h *hostPlan) bool { return !slices.Contains(n.avoidHosts, h.Name) },
		explain: func(*placementRequest, *hostPlan) string { return "where it kept failing" },
	}, {
		check:   func(n *placementRequest, h *hostPlan) bool { return n.app.fit(h).refused == "" },
		explain: func(n *placementRequest, h *hostPlan) string { return "refused by " + n.app.fit(h).refused },
	}, {
		check: (*placementRequest).needsAllow,
		explain: func(n *placementRequest, h *hostPlan) string {
			return "without " + state.NeedsOf(n.spec).Describe(n.lacks[h.Name])
		},
	}, {
		check: (*placementRequest).antiAffinityAllows,
		explain: func(n *placementRequest, h *hostPlan) string {
			return n.app.antiAffinityConflictText(n.app.antiAffinityConflictOn(h), h)
		},
		has: true,
	},
}

var capacityFilters = []filter{
	{
		check:   (*placementRequest).floorAllows,
		explain: func(*placementRequest, *hostPlan) string { return agentBelowFloor },
		has:     true,
	}, {
		check: func(n *placementRequest, h *hostPlan) bool {
			if !h.Worker || n.home != nil && n.home.IsOn(h.Host) { // a copy may stay on a worker that already has its data
				return true
			}
			b, _ := n.app.Spec.Backup()
			return !b.AtHome()
		},
		explain: func(*placementRequest, *hostPlan) string { return "a worker, which makes no backups" },
	}, {
		check:   func(n *placementRequest, h *hostPlan) bool { return imageRefusal(n.spec.Run, h.obs) == "" },
		explain: func(n *placementRequest, h *hostPlan) string { return imageRefusal(n.spec.Run, h.obs) },
	}, {
		check: func(n *placementRequest, h *hostPlan) bool { return n.program.Admits(&h.obs) },
		explain: func(n *placementRequest, h *hostPlan) string {
			if n.program.Unread {
				return "of the architecture " + h.obs.Arch + ", and the leader has not read the package yet"
			}
			return "of the architecture " + h.obs.Arch + ", and the program of the package is built for " + n.program.Arch
		},
	}, {
		check: func(n *placementRequest, h *hostPlan) bool { return n.spec.Run.User == "" || h.obs.CanUser },
		explain: func(n *placementRequest, _ *hostPlan) string {
			return "unable to run copies as user " + strconv.Quote(n.spec.Run.User)
		},
	}, {
		check: func(n *placementRequest, h *hostPlan) bool {
			return !h.obs.NoServices || len(n.app.Spec.After)+len(n.spec.References()) == 0
		},
		explain: func(*placementRequest, *hostPlan) string {
			return `without service addresses (services = "off")`
		},
	}, {
		check: func(n *placementRequest, h *hostPlan) bool { return n.featureUnsupportedBy(h) == "" },
		explain: func(n *placementRequest, h *hostPlan) string {
			return "an agent of an earlier release, which knows no " + n.featureUnsupportedBy(h)
		},
		has: true,
	}, {
		check:   func(n *placementRequest, h *hostPlan) bool { return h.sandboxRefusal(n) == "" },
		explain: func(n *placementRequest, h *hostPlan) string { return h.sandboxRefusal(n) },
	}, {
		check:   func(n *placementRequest, h *hostPlan) bool { return h.mountRefusal(n) == "" },
		explain: func(n *placementRequest, h *hostPlan) string { return h.mountRefusal(n) },
	}, {
		check: func(n *placementRequest, h *hostPlan) bool { return n.pathWithOtherFiles(h) == "" },
		explain: func(n *placementRequest, h *hostPlan) string {
			return "without the network file system at " + n.pathWithOtherFiles(h)
		},
	}, {
		check: func(n *placementRequest, h *hostPlan) bool {
			return !n.carriesFiles || h.obs.SupportsLevel(state.WriterLevel) || n.app.copyByNumber(n.key.N).host == h
		},
		explain: func(*placementRequest, *hostPlan) string {
			return "an agent of an earlier release, which cannot receive the copy's files"
		},
		has: true,
	}, {
		check:   func(n *placementRequest, h *hostPlan) bool { return h.deviceRefusal(n) == "" },
		explain: func(n *placementRequest, h *hostPlan) string { return h.deviceRefusal(n) },
	}, {
		check: func(n *placementRequest, h *hostPlan) bool { return h.canProvideNetwork(n) },
		explain: func(_ *placementRequest, h *hostPlan) string {
			return "unable to give a copy its own network (" + string(h.networkRefusal()) + ")"
		},
	}, {
		check:   func(n *placementRequest, h *hostPlan) bool { return h.staticPortRefusal(n) == "" },
		explain: func(n *placementRequest, h *hostPlan) string { return h.staticPortRefusal(n) },
		has:     true,
	}, {
		check: func(n *placementRequest, h *hostPlan) bool {
			return n.spec.Resources.CPU == 0 || n.spec.Resources.CPU <= h.freeCPU()
		},
		explain: func(n *placementRequest, h *hostPlan) string {
			return fmt.Sprintf("without enough CPU (needs %s, %s free)", formatCores(n.spec.Resources.CPU), formatCores(max(0, h.freeCPU())))
		},
	}, {
		check: func(n *placementRequest, h *hostPlan) bool {
			return n.spec.Resources.Memory == 0 || int64(n.spec.Resources.Memory) <= h.freeMemoryFor(n.key)
		},
		explain: func(n *placementRequest, h *hostPlan) string {
			free := intent.Bytes(h.freeMemoryFor(n.key)) / intent.MiB * intent.MiB // rounded down, so that it stays below the need
			return fmt.Sprintf("without enough memory (needs %s, %s free)", n.spec.Resources.Memory, free)
		},
	}, {
		check:   func(n *placementRequest, h *hostPlan) bool { return h.canAssignPorts(n) },
		explain: func(*placementRequest, *hostPlan) string { return "without enough free ports" },
	},
}

func (h *hostPlan) canProvideNetwork(n *placementRequest) bool {
	return !n.spec.Run.OwnNetwork() || h.networkRefusal() == ""
}

// sandboxRefusal returns why a host cannot enforce the copy's sandbox, or "". If the leader does not know, the driver refuses.
func (h *hostPlan) sandboxRefusal(n *placementRequest) string {
	if n.spec.Sandbox == nil || h.obs.Sandbox == nil {
		return ""
	}
	if n.sandbox == nil {
		n.sandbox = hardening.Read(n.spec.Sandbox)
	}
	return h.obs.Sandbox.Refusal(n.sandbox)
}

func (h *hostPlan) mountRefusal(n *placementRequest) string {
	if len(n.spec.Mounts) > 0 && h.obs.Paths != nil && !h.obs.CanUser {
		return "unable to mount paths (its agent is not root)"
	}
	return h.obs.Paths.Refuses(h.Name, n.spec.Mounts).Text
}

// deviceRefusal returns why a host cannot give a copy its devices, or "". A host must normally have reported that each
// device exists. If it already runs the app, it is accepted while that report is pending.
func (h *hostPlan) deviceRefusal(n *placementRequest) string {
	if h.obs.Paths == nil || h.obs.BelowFloor() {
		return ""
	}
	for _, device := range n.spec.Run.Devices {
		path, _ := syntax.SplitDevice(device)
		switch p, known := h.obs.Paths.Find(path); {
		case p.Missing:
			return "without the device " + path + " (connect it, or load its module)"
		case !known && !slices.ContainsFunc(n.app.copies, func(c *copyPlan) bool { return c.host == h }):
			return "yet to report on " + path
		}
	}
	return ""
}

// networkRefusal returns why the host cannot give a copy its own network, or "".
func (h *hostPlan) networkRefusal() state.NoNetwork {
	if h.obs.NoNetwork == "" && h.Block == 0 {
		return "copy_range has no block left for it; set a larger one with ganglion mesh set"
	}
	return h.obs.NoNetwork
}

// refusal returns why a host cannot have the copy, or "".
func (h *hostPlan) refusal(n *placementRequest) string { return h.findRefusal(n).String() }

func (h *hostPlan) findRefusal(n *placementRequest) hostRefusal {
	if why := firstRefusal(hostFilters, n, h); why.text != "" {
		return why
	}
	if !n.groupAllows(h) {
		return hostRefusal{text: n.groupRefusal(h)}
	}
	return firstRefusal(capacityFilters, n, h)
}

func firstRefusal(list []filter, n *placementRequest, h *hostPlan) hostRefusal {
	for i := range list {
		if !list[i].check(n, h) {
			return hostRefusal{list[i].explain(n, h), list[i].has}
		}
	}
	return hostRefusal{}
}

// accepts reports whether a host passes all filters.
func (h *hostPlan) accepts(n *placementRequest) bool {
	for i := range hostFilters {
		if !hostFilters[i].check(n, h) {
			return false
		}
	}
	return h.hasCapacityFor(n)
}

// hasCapacityFor reports whether a host has the capacity for the copy, whatever the host's health. If the app must run
// together with others, only their shared host qualifies. Rollouts use this check for in-place updates, and must not keep
// such a copy on the wrong host.
func (h *hostPlan) hasCapacityFor(n *placementRequest) bool {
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

// cpuTolerance is the rounding tolerance for CPU amounts, in cores: sums of 0.1 are not exact.
const cpuTolerance = 1e-9

func (h *hostPlan) freeCPU() float64 { return h.obs.CPU - h.cpu + cpuTolerance }

func (h *hostPlan) freeMemory() int64 { return max(0, h.obs.Memory-h.memory-h.orphanMemory) }

// freeMemoryFor returns the host's memory that is available to a copy. That includes the memory still reserved for an
// earlier process of the same copy (its orphan).
func (h *hostPlan) freeMemoryFor(key topology.CopyKey) int64 {
	orphanBytes := int64(0)
	if m := h.reservingOrphans[key]; m != nil {
		orphanBytes = m.Memory
	}
	return max(0, h.obs.Memory-h.memory-h.orphanMemory+orphanBytes)
}

// staticPortRefusal describes a static port of the copy that is not free on the host, or returns "".
func (h *hostPlan) staticPortRefusal(n *placementRequest) string {
	if n.staticPortCount == 0 {
		return ""
	}
	for _, name := range n.ports {
		port := n.spec.Ports[name].Static
		if port == 0 {
			continue
		}
		if by, ok := h.ports[port]; ok {
			return fmt.Sprintf("port %d taken by %s", port, by)
		}
		if by, ok := h.orphanWithPort(port, n.key); ok {
			return fmt.Sprintf("port %d until %s has ended there", port, by)
		}
		if h.portTaken(port) {
			return fmt.Sprintf("port %d taken by something else", port)
		}
	}
	return ""
}

// refusal sums up why no host can have the copy: "no host will do: of 3, 2 refused by
// zone != 'c'; 1 down".
func (sc *scheduler) refusal(n *placementRequest) string {
	if len(sc.view.hosts) == 0 {
		return "the mesh has no hosts"
	}
	if n.group.isPinned() {
		return sc.groupWaitReason(n)
	}
	if n.home != nil {
		return sc.dataWaitReason(n)
	}
	return "no host will do: " + sc.whyOtherHostsRefuse(n, nil)
}

// currentHostRefusal returns why a copy's current host does not meet the given requirements.
func currentHostRefusal(a *appPlan, c *copyPlan, n *placementRequest) string {
	c.host.release(a, c.Placement)
	why := c.host.refusal(n)
	c.host.reserve(a, c.Placement)
	return cmp.Or(why, "it does not fit")
}

// whyOtherHostsRefuse summarizes why the hosts refuse a copy. It leaves out the copy's current host, which may be nil.
func (sc *scheduler) whyOtherHostsRefuse(n *placementRequest, currentHost *hostPlan) string {
	return sc.summarizeRefusals(currentHost, func(h *hostPlan) hostRefusal { return h.findRefusal(n) })
}

// summarizeRefusals counts the hosts by their reason for refusing, and formats the counts as one phrase. It leaves out the
// current host, if one is given.
func (sc *scheduler) summarizeRefusals(currentHost *hostPlan, reasonFor func(*hostPlan) hostRefusal) string {
	var order []hostRefusal
	times, asked := map[hostRefusal]int{}, 0
	for _, h := range sc.view.hosts {
		if h == currentHost {
			continue
		}
		asked++
		why := reasonFor(h)
		if times[why] == 0 {
			order = append(order, why)
		}
		times[why]++
	}

	const most = 8 // maximum number of distinct reasons to list
	var b strings.Builder
	switch asked {
	case 0:
		return "there is no other host"
	case 1:
		return singleHostRefusalText(order[0], currentHost != nil)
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

// singleHostRefusalText words a refusal when there is just one candidate host. For example, it turns "down" into "the only
// host is down".
func singleHostRefusalText(reason hostRefusal, excludesCurrentHost bool) string {
	subject := "the only host"
	if excludesCurrentHost {
		subject = "the only other host"
	}
	if reason.text == "" { // the copy is about to be placed
		return subject + " has just become free"
	}
	if reason.has {
		return subject + " has " + reason.text
	}
	return subject + " is " + reason.text
}

func formatCores(n float64) string { return strconv.FormatFloat(math.Round(n*1e6)/1e6, 'f', -1, 64) }

// imageRefusal returns why a host cannot run an app's container image, or "".
func imageRefusal(run intent.Run, h state.HostObs) string {
	switch _, has := run.Layers[h.ImageArch]; {
	case run.Image == "":
	case h.NoImages:
		return "unable to run images (its agent is not root, or may not mount)"
	case h.ImageArch != "" && !has:
		return "of the architecture " + h.ImageArch + ", for which the mesh has no image (apply again to get it)"
	}
	return ""
}
