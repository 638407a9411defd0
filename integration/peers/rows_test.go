//go:build linux

package peers

import (
	"fmt"
	"math"
	"time"
)

// row is one figure of each side. Less is better.
type row struct {
	label    string
	decimals int
	noise    float64 // in the row's unit: how far timers and chance move it between two runs
}

// lossLimit ends the wait for the replacement of a lost copy. The figure is then overLimit.
const lossLimit = time.Minute

var (
	overLimit = math.Inf(1)
	notHealed = math.MaxFloat64 // requests fail for as long as a fault lasts
)

func (r row) format(value float64) string {
	switch value {
	case overLimit:
		return fmt.Sprint("over ", lossLimit.Seconds())
	case notHealed:
		return "not healed"
	}
	return fmt.Sprintf("%.*f", r.decimals, value)
}

type (
	shipRows    struct{ first, all, command, cpu, received row }
	requestRows struct{ failed, slow row }
	partialRows struct{ healed, failed row }
	memoryRows  struct{ all, anonymous, processes row }
	lossRows    struct {
		replaced, badSeconds, late row
		requests                   requestRows
	}
)

var (
	joined            = row{"start: s until all have joined", 1, 1}
	voting            = row{"start: s until all vote", 1, 2}
	deployRows        = rowsOfShipping("deploy")
	updateRows        = rowsOfShipping("update")
	updateRequests    = rowsOfRequests("update", 0)
	stopFirstRows     = rowsOfShipping("stop-first update")
	stopFirstRequests = rowsOfRequests("stop-first update", 0)
	idleLeader        = row{"idle: % of a core, leader", 2, 0.2}
	idleFollower      = row{"idle: % of a core, follower", 2, 0.2}
	idleWrites        = row{"idle: MB written a day", 0, 0}
	idleMemory        = rowsOfMemory("idle")
	statusWall        = row{"status: ms", 0, 5}
	statusCPU         = row{"status: CPU ms of the command", 0, 5}
	killRunning       = row{"`kill -9`: s to the new process", 3, 0.02}
	killServing       = row{"`kill -9`: s to its answer", 2, 0.1}
	killRequests      = rowsOfRequests("`kill -9`", 3)
	followerRows      = rowsOfLoss("follower lost")
	returned          = row{"power back: s until the host serves", 1, 2}
	grown             = row{"3 to 30 copies: s until all answer", 1, 0.5}
	growthCPU         = row{"3 to 30 copies: CPU s", 1, 0.5}
	grownMemory       = rowsOfMemory("30 copies")
	crowded           = row{"30 to 3 copies: most on one host", 0, 0}
	leaderRows        = rowsOfLoss("leader lost")

	followerCutRows = rowsOfPartial("cut between followers")
	leaderCutRows   = rowsOfPartial("cut from the leader")
	inboundRows     = rowsOfPartial("no inbound connections")
	overlayRows     = rowsOfPartial("overlay port closed")
	hangRows        = rowsOfPartial("a copy hangs")
	errorRows       = rowsOfPartial("a copy answers 500")
)

// allRows is the order of the table.
var allRows = []row{
	joined, voting,
	deployRows.first, deployRows.all, deployRows.command, deployRows.cpu, deployRows.received,
	updateRows.first, updateRows.all, updateRows.command, updateRows.cpu, updateRows.received, updateRequests.failed, updateRequests.slow,
	stopFirstRows.all, stopFirstRows.command, stopFirstRequests.failed, stopFirstRequests.slow,
	killRunning, killServing, killRequests.failed, killRequests.slow,
	followerRows.replaced, followerRows.badSeconds, followerRows.requests.failed, followerRows.late, followerRows.requests.slow, returned,
	leaderRows.replaced, leaderRows.badSeconds, leaderRows.requests.failed, leaderRows.late, leaderRows.requests.slow,
	followerCutRows.healed, followerCutRows.failed, leaderCutRows.healed, leaderCutRows.failed, inboundRows.healed, inboundRows.failed,
	overlayRows.healed, overlayRows.failed, hangRows.healed, hangRows.failed, errorRows.healed, errorRows.failed,
	grown, growthCPU, grownMemory.all, grownMemory.anonymous, grownMemory.processes, crowded,
	idleMemory.all, idleMemory.anonymous, idleMemory.processes, idleLeader, idleFollower, idleWrites,
	statusWall, statusCPU,
}

func rowsOfShipping(step string) shipRows {
	return shipRows{
		first:    row{step + ": s to the first new answer", 1, 1},
		all:      row{step + ": s until all 3 are new", 1, 1},
		command:  row{step + ": s until the command ends", 1, 1},
		cpu:      row{step + ": CPU s", 1, 0.5},
		received: row{step + ": MB received", 0, 1},
	}
}

func rowsOfRequests(step string, noise float64) requestRows {
	return requestRows{failed: row{step + ": failed requests", 0, noise}, slow: row{step + ": slow requests", 0, noise}}
}

func rowsOfPartial(fault string) partialRows {
	return partialRows{healed: row{fault + ": s to the last failure", 1, 3}, failed: row{fault + ": failed requests", 0, 20}}
}

func rowsOfMemory(step string) memoryRows {
	return memoryRows{all: row{step + ": MB of memory", 0, 0}, anonymous: row{step + ": anonymous MB", 0, 2}, processes: row{step + ": processes", 0, 0}}
}

// rowsOfLoss allows for the random timers of probes and elections. A lost copy gets about 20 requests in 3 s.
func rowsOfLoss(step string) lossRows {
	return lossRows{
		replaced:   row{step + ": s until 3 copies answer", 1, 3},
		badSeconds: row{step + ": seconds with a failure", 0, 3},
		late:       row{step + ": requests later than 1.5 s", 0, 0},
		requests:   rowsOfRequests(step, 20),
	}
}
