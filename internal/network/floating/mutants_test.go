package floating

import (
	"flag"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/mutanttest"
)

var mutants = flag.Bool("mutants", false, "build each seeded bug of addresses, and see it caught")

// seededBugs are defects of the Manager and the code that it depends on. Each replaces Old, which
// occurs once in the file.
var seededBugs = []mutanttest.Bug{
	{
		Name: "the kernel keeps it for longer than the lease", File: "internal/network/floating/network.go",
		Old: "vip.SafeAddressLifetime(leaseExpiry - now - putMargin)", New: "vip.SafeAddressLifetime(leaseExpiry - now + 3*time.Second)",
	},
	{
		Name: "a lifetime that came late is not put right", File: "internal/network/floating/network.go",
		Old: "if _, after := n.clock(); after-now <= putMargin {", New: "if true {",
	},
	{
		Name: "it is not taken off before its lease is given back", File: "internal/network/floating/claim.go", Old: "func (m *Manager) release(h *heldAddress) error {\n" +
			"\tif err := m.cfg.Kernel.Remove(h.Device, h.Address); err != nil && !m.network.isAbsent(h) {",
		New: "func (m *Manager) release(h *heldAddress) error {\n\tif err := error(nil); err != nil {",
	},
	{
		Name: "one that could not be taken off is forgotten", File: "internal/network/floating/claim.go",
		Old: "\t\th.removalFailed = true\n\t\tm.state.mu.Unlock()\n\t\treturn err\n", New: "\t\th.removalFailed = true\n\t\tm.state.mu.Unlock()\n",
	},
	{
		Name: "a lease is used that was given back", File: "internal/network/floating/state.go",
		Old: "l.Boot == boot && l.Token > s.returnedTokens[addr]", New: "l.Boot == boot",
	},
	{
		Name: "that a lease was given back is forgotten with the agent", File: "internal/network/floating/record.go",
		Old: "	if r.Ended != nil {\n		s.returnedTokens = r.Ended\n	}\n", New: "",
	},
	{
		Name: "a lease is given back though that could not be noted", File: "internal/network/floating/manager.go",
		Old: "delete(m.state.returnedTokens, a) // the promise was not saved, so the lease may be used again", New: "_ = a",
	},
	{
		Name: "a lease is given back while the host has its address", File: "internal/network/floating/manager.go",
		Old: "if m.state.held[a] != nil || usable && m.state.isWanted(a, now) {", New: "if usable && m.state.isWanted(a, now) {",
	},
	{
		Name: "what another life left is not gone on with", File: "internal/network/floating/record.go",
		Old: "if h.Boot == boot && h.Address.IsValid() {", New: "if h.Boot != boot && h.Address.IsValid() {",
	},
	{
		Name: "a host that is emptied keeps it", File: "internal/network/floating/manager.go",
		Old: "m.state.leases, m.state.evacuating = next, m.state.shuttingDown || assignments.Drain == " +
			"topology.DrainDraining || assignments.Drain == topology.DrainDrained || assignments.Gone != nil",
		New: "m.state.leases, m.state.evacuating = next, assignments.Drain == topology.DrainDrained || assignments.Gone != nil",
	},
	{
		Name: "it is kept when nobody wants it", File: "internal/network/floating/claim.go",
		Old: "\t\tcase len(left) == 0:\n\t\t\tm.releaseAndLogError(h)\n\t\t\tcontinue\n", New: "		case len(left) == 0:\n			continue\n",
	},
	{
		Name: "no allowance for the lateness of the kernel", File: "internal/network/floating/vip/vip.go",
		Old: "max((mustExpireWithin - MaxExpiryDelay).Truncate(time.Second), 0)", New: "max((mustExpireWithin + MaxExpiryDelay).Truncate(time.Second), 0)",
	},
	{
		Name: "a lease is renewed for longer than it is good", File: "internal/mesh/leases/leases.go",
		Old: "return attempt.sentAt + leaseDuration, attempt.pauses == h.pauses",
		New: "return attempt.sentAt + leaseDuration + leaseDuration/2, attempt.pauses == h.pauses",
	},
	{
		Name: "it is granted while another has it", File: "consensus/planner/network.go",
		Old: "\t\tcase l.live:\n\t\t\tp.draft.wakeAfter(l.left)\n\t\t\tcontinue\n", New: "",
	},
	{Name: "it lapses before its grace is over", File: "consensus/planner/leases.go", Old: "o.Age >= l.Timers.Grace:", New: "o.Age >= l.Timers.Grace/2:"},
	{
		Name: "it is granted in a freeze", File: "consensus/planner/network.go",
		Old: "case p.view.obs.Freeze.All, p.isOwnedByHost(addr):", New: "case p.isOwnedByHost(addr):",
	},
	{
		Name: "the failure gate holds a free address back", File: "consensus/planner/network.go",
		Old: "case p.view.obs.Freeze.All,", New: "case p.view.obs.Freeze.All, p.draft.gate.shut,",
	},
	{Name: "it stays for as long as requests are open", File: "internal/network/floating/reconcile.go", Old: "now-h.drainingSince < longest &&", New: "longest > 0 &&"},
	{
		Name: "it stays with an ingress that does not answer", File: "internal/network/floating/ingress.go",
		Old: "(c.ready || frozen || graceLeft > 0)", New: "(true || frozen)",
	},
	{
		Name: "the book counts from before the office", File: "internal/mesh/leases/leases.go",
		Old: "func (t *RenewalTracker) BeginTerm() { t.seen = nil }", New: "func (t *RenewalTracker) BeginTerm() {}",
	},
}

func TestSeededBugsStillApplyAsPatchesToTheCurrentSource(t *testing.T) {
	mutanttest.Fit(t, "../../..", seededBugs)
}

// Each bug is caught by the checks of the random histories, or by a fixed history that is too
// rare at random (make mutants).
func TestSeededBugsAreCaught(t *testing.T) {
	if !*mutants {
		t.Skip("builds the package once for each: asked for by -mutants")
	}
	mutanttest.Caught(t, "../../..", seededBugs,
		"TestLeaseReleaseIsPersistedBeforeItIsReported",
		"TestAddressIsHeldOnlyUnderItsLease",
		"TestKernelRemovesAddressWhenLeaseExpires",
		"TestOneHostHasTheAddressAtAnyInstant",
	)
}
