package pairs

import (
	"fmt"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
)

// operations are the commands of users. Most return at their commit unless the user waits, so the next step overlaps their work.
var operations = append([]step{
	{3, []string{"POST /v1/apply", "PUT /v1/artifacts/{digest}"}, func(h *history, on subject) { h.update(on.shape, false) }},
	{5, []string{"DELETE /v1/apps/{app}"}, func(h *history, on subject) {
		if h.delete(on.shape); on.rng.IntN(4) > 0 {
			h.wait(on.patience())
			h.preferred = on.anyHost()
			h.apply(on.shape)
		}
	}},
	{1, []string{"POST /v1/apps/{app}/rollback"}, func(h *history, on subject) { h.rollBack(on.app()) }},
	{2, []string{"POST /v1/apps/{app}/scale"}, func(h *history, on subject) {
		count := on.rng.IntN(3)
		if on.kind == cache { // a smaller count may end any of its copies, and the judge expects copy 0
			count = min(count, 1)
		}
		h.scale(on.app(), count)
	}},
	{5, []string{"POST /v1/apps/{app}/{verb}"}, func(h *history, on subject) {
		if verb := pick(on.rng, []client.Verb{client.Stop, client.Stop, client.Start, client.Restart}); verb == client.Stop {
			h.stop(on.app(), on.patience())
		} else {
			h.control(verb, on.app())
		}
	}},
	{1, []string{"POST /v1/local/apps/{app}/{verb}"}, func(h *history, on subject) { h.restartLocally(on.host, on.app(), on.patience()) }},
	{12, []string{"POST /v1/apps/{app}/move"}, func(h *history, on subject) { h.move(on.copy, api.MoveRequest{Host: h.targetFor(on)}) }},
	{1, nil, func(h *history, on subject) { h.move(on.copy, api.MoveRequest{Host: on.anyHost(), Empty: true}) }},
	{4, []string{"POST /v1/apps/{app}/recover"}, func(h *history, on subject) { h.recover(on.copy, api.RecoverRequest{Host: on.anyHost()}) }},
	{4, nil, func(h *history, on subject) {
		h.recover(on.copy, api.RecoverRequest{Host: pick(on.rng, []string{"", on.anyHost()}), Backup: &api.BackupChoice{}})
	}},
	{2, nil, func(h *history, _ subject) { h.followRemedies() }},
	{2, nil, func(h *history, _ subject) { h.followFirstTrouble() }},
	{1, []string{"POST /v1/apps/{app}/verify"}, func(h *history, on subject) { h.prove(on.app()) }},
	{1, []string{"POST /v1/apps/{app}/backup"}, func(h *history, on subject) { h.backUp(on.app(), on.patience()) }},
	{1, []string{"POST /v1/backup-targets/{name}/check", "DELETE /v1/backup-targets/{name}"}, func(h *history, on subject) {
		if on.coin() {
			h.deleteTarget()
		} else {
			h.checkTarget()
		}
	}},
	{1, []string{"POST /v1/cp/{app}"}, func(h *history, on subject) { h.copyFile(h.entry(), on.copy, on.patience()) }},
	{3, []string{"POST /v1/hosts/{host}/drain", "POST /v1/hosts/{host}/undrain"}, func(h *history, on subject) {
		if h.drain(on.host, api.DrainRequest{Stop: on.coin(), MoveData: on.coin()}, on.patience()); on.coin() {
			h.undrain(on.host)
		}
	}},
	{2, []string{"POST /v1/hosts/{host}/remove"}, func(h *history, on subject) {
		h.remove(on.host, h.world.agent(on.host) == nil, on.patience())
	}},
	{1, []string{"POST /v1/leave"}, func(h *history, on subject) {
		if h.members() == len(hosts) {
			h.leave(on.host, on.patience())
		}
	}},
	{2, []string{"POST /v1/join", "POST /v1/tokens"}, func(h *history, _ subject) { h.rejoin() }},
	{2, []string{"POST /v1/maintenance", "POST /v1/maintenance/cancel"}, func(h *history, on subject) {
		if h.reboot(on.host); on.rng.IntN(4) == 0 {
			h.wait(on.patience())
			h.cancelReboot()
		}
	}},
	{1, []string{"POST /v1/freeze", "POST /v1/thaw"}, func(h *history, on subject) {
		if on.coin() {
			h.freeze()
		} else {
			h.thaw()
		}
	}},
	{1, []string{"POST /v1/secrets/{name}", "POST /v1/secret-rollout"}, func(h *history, on subject) {
		h.setSecret(appToken, fmt.Sprint("value ", on.rng.Uint64()), on.coin())
		h.rollOutSecret()
	}},
	{1, []string{"POST /v1/keys/rotate", "POST /v1/mesh"}, func(h *history, on subject) {
		if on.coin() {
			h.rotateKey()
		} else {
			h.rebalance()
		}
	}},
	{2, []string{"POST /v1/restore"}, func(h *history, on subject) {
		if h.restoreSnapshot(); on.coin() {
			h.saveSnapshot()
		}
	}},
	{2, []string{"POST /v1/recover"}, func(h *history, _ subject) { h.recoverQuorum() }},
}, keptOperations...)

// patience draws the time after which a user interrupts a command.
func (s subject) patience() time.Duration {
	return pick(s.rng, []time.Duration{5 * time.Millisecond, 100 * time.Millisecond, 2 * time.Second, 40 * time.Second, 40 * time.Second})
}
