package agent

import (
	"context"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/internal/leader"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/copies/hostpaths"
	"github.com/ganglion-mesh/ganglion/internal/lib/pid1"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/netns"
)

// copyParts are the parts that run this host's copies.
type copyParts struct {
	*copies.Manager
	paths   *hostpaths.Guard
	events  *copyEventRecorder
	leases  *leaseHolder
	usage   usageMeter
	unready map[string]leader.UnreadyCopy // by id; belongs to the reporter's goroutine
}

func (c *copyParts) build(m *meshMember) (err error) {
	c.events = &copyEventRecorder{
		boot: m.boot, assignments: m.assignments, driver: m.driver,
		redact: m.secrets.cache.Redact, events: m.events.eventLog, log: m.log,
	}
	c.Manager, err = copies.New(m.copiesConfig())
	return err
}

// connectReflexes completes the parts that need the reflexes, which in turn need the copies.
func (c *copyParts) connectReflexes(m *meshMember) {
	c.events.reflexes = m.reflexes.Runtime
	c.leases = &leaseHolder{
		self: m.self, connections: m.connections, router: m.router,
		leader: m.leader, reflexes: m.reflexes.Runtime, copies: c.Manager,
		log: m.log, changed: make(chan struct{}, 1),
	}
}

func (c *copyParts) services() []service { return []service{{"copies", c.Run}} }

// addToReport returns the copies that it has added, in the same order, so that other features describe the same moment.
func (c *copyParts) addToReport(m *meshMember, rep *peerapi.Report) (running []copies.CopyReport) {
	// Read the ended leases before the states of the copies. Otherwise the report could list a lease as ended and its copy
	// as still running.
	rep.Ended = c.ReleaseUnusedLeases()
	running, rep.SliceIndex = c.ReportsWithIndex()
	rep.HostPaths, rep.Paths = m.cfg.HostPaths, c.paths.Report()

	rep.Copies = make([]peerapi.CopyReport, 0, len(running))
	for _, one := range running {
		rep.PortsTaken = append(rep.PortsTaken, one.PortTaken...)
		rep.Copies = append(rep.Copies, peerapi.NewCopyReport(one.ID.String(), one.CopyObs))
	}

	now := time.Now()
	c.unready = leader.UnreadySince(c.unready, *rep, now)
	for i, one := range rep.Copies {
		if u, ok := c.unready[one.ID]; ok {
			rep.Copies[i].UnreadyMS = now.Sub(u.Since).Milliseconds()
		}
	}
	return running
}

// starvationPressure is the pressure above which a health check that timed out says nothing about the copy. Pressure is the
// share of time in which tasks of this host wait for CPU, memory or I/O.
const starvationPressure = 0.6

func (m *meshMember) copiesConfig() copies.Config {
	d := m.driver.driver
	return copies.Config{
		Driver:    d,
		Host:      m.self.Name,
		HostAddr:  m.self.IP,
		Dir:       m.store.dir,
		Logger:    m.log,
		BootClock: m.self.Clock,
		HostBoot:  m.host.maintenance.BootID(),

		Emit:       m.copies.events.recordCopyEvent,
		Packages:   m.packages.manager,
		Services:   m.network.directory,
		Secrets:    m.secrets.cache,
		LastOutput: m.copies.events.outputLineExplainingExit,
		Frozen:     m.automationFreezeForApp,
		Networks:   netns.New(m.cfg.copyNetworksConfig(m.log)),

		PackageGrants: m.packages.artifacts,
		SaveMasks:     m.secrets.cache.SaveMasks,

		Clear:    m.data.ClaimCopyDir,
		Data:     m.data.PrepareCopyData,
		Flush:    m.data.Flush,
		HasFiles: m.data.files.Check,
		Volumes:  sharedVolumes{m.driver.dirs, m.data.Manager},
		HostPath: m.copies.paths.Bind,

		DescribeHostWait: pid1.DescribeWait,

		Ingress: m.ingress.Adopt,
		Dial:    m.cfg.seams().DialCopy,
		EndOneOff: func(ctx context.Context, id uint64) error {
			return m.connections.Client(m.self.Addr()).Post(ctx, "/v1/one-off-ends", nil, state.EndOneOff{ID: id, Host: m.self.Name}, nil)
		},
		Starved: func() bool {
			v, _, ok := m.pool.Vitals(m.self.Name)
			return ok && v.Pressure > starvationPressure || m.load.LocalSlowdownFactor() > 1
		},
	}
}

// automationFreezeForApp returns the freeze that applies to an app's copies.
func (m *meshMember) automationFreezeForApp(app string) workload.Freeze {
	frozen, hard := m.freeze.FreezeState().IsAppFrozen(app)
	return workload.Freeze{Frozen: frozen, Hard: hard}
}
