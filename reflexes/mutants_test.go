package reflexes

import (
	"flag"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/mutanttest"
)

var mutants = flag.Bool("mutants", false, "build each seeded bug of the engine, and see it caught")

// seededBugs are defects of the safeguards, of steps and of stored state. Old occurs once
// in the file and is replaced by New.
var seededBugs = []mutanttest.Bug{
	{Name: "a freeze holds nothing but restarts", File: "reflexes/safeguards.go", Old: "case frozen && (a.Hard || !rung.revives):", New: "case frozen && a.Hard:"},
	{Name: "a common cause is no reason for class A", File: "reflexes/safeguards.go", Old: "case a.SameRule >= correlated && !rung.op.leased:", New: "case a.SameRule >= correlated && rung.op.class == ClassB && !rung.op.leased:"},
	{Name: "the last ready copy is taken", File: "reflexes/safeguards.go", Old: "case a.Scarce:", New: "case a.Scarce && rung.op.class == ClassB:"},
	{Name: "a host does not doubt itself", File: "reflexes/safeguards.go", Old: "case now < sg.guard.doubtUntil && !in.needsOnlyLease():", New: "case false:"},
	{Name: "the gate is not looked at", File: "reflexes/safeguards.go", Old: "case a.GateShut && !in.needsOnlyLease():", New: "case false:"},
	{Name: "nobody listens before what reaches further", File: "reflexes/safeguards.go", Old: "if now < in.shared.since+listen {", New: "if false {"},
	{Name: "no leader is needed", File: "reflexes/safeguards.go", Old: "	return ReasonDeadMan\n", New: "	return ReasonNone\n"},
	{Name: "no token is needed", File: "reflexes/safeguards.go", Old: "	case a.Permitted:", New: "	case a.Permitted, a.NoToken:"},
	{Name: "the host has no limit", File: "reflexes/safeguards.go", Old: "if at := sg.host.next(hostLimit); at > now {", New: "if at := sg.host.next(hostLimit); at < 0 {"},
	{Name: "a rule has no limit", File: "reflexes/safeguards.go", Old: "if at := in.shared.spent.next(l); at > now {", New: "if at := in.shared.spent.next(l); at < 0 {"},
	{Name: "a mute of an app is none of its copies", File: "reflexes/mute.go", Old: "look(\"\", Target{ScopeApp, x.app()})", New: ""},
	{Name: "a deploy of a copy does not hold what restarts its app", File: "reflexes/mute.go", Old: "if k.target.Scope == ScopeCopy && k.target.app() == x.Name {", New: "if false {"},
	{Name: "a rule answers itself", File: "reflexes/record.go", Old: "if rule == in.rule.Name {", New: "if rule == \"\" {"},
	{Name: "rules answer each other for ever", File: "reflexes/record.go", Old: "if depth(chain) >= maxDepth {", New: "if false {"},
	{Name: "the back-off does not grow", File: "reflexes/backoff.go", Old: "t.streak++", New: "t.streak = 1"},
	{Name: "restarts by the supervisor are not known", File: "reflexes/backoff.go", Old: "if t.streak == 0 || t.restarted == unset {", New: "if true {"},
	{Name: "an app is acted on beside its copies", File: "reflexes/backoff.go", Old: "return tt.copiesBlock(now, in, ts.target.Name)", New: "return ReasonNone, 0"},
	{Name: "a copy is acted on beside its app", File: "reflexes/backoff.go", Old: "return tt.blockedAlone(now, in, whole)", New: "return ReasonNone, 0"},
	{Name: "a good sample ends the ladder", File: "reflexes/machine.go", Old: "		in.resetSteps()\n	}\n}", New: "	}\n	in.resetSteps()\n}"},
	{Name: "a good sample ends being off", File: "reflexes/machine.go", Old: " && (in.state != StateOff || m.stable(now, in))", New: ""},
	{Name: "off for ever", File: "reflexes/machine.go", Old: "		return // until no edge has come for long enough\n", New: ""},
	{Name: "time in which the host stood still counts", File: "reflexes/machine.go", Old: "if now-in.last > lookEvery+gapDoubt {", New: "if false {"},
	{Name: "what was well all along is not known to be", File: "reflexes/backoff.go", Old: "ts.healthy = max(c.at, 0)", New: "ts.healthy = unset"},
	{Name: "what is gone is kept", File: "reflexes/targets.go", Old: "	e.forget(t)\n}\n\n// makeRoom", New: "}\n\n// makeRoom"},
	{Name: "what was spent is forgotten with the agent", File: "reflexes/snapshot.go", Old: "s.spent.restored(old.Spent, e.carried.sameBoot, l, now)", New: ""},
}

func TestSeededBugsFit(t *testing.T) { mutanttest.Fit(t, "..", seededBugs) }

// Each bug is caught by a transcript test or by the test of its safeguard (make mutants).
func TestSeededBugsAreCaught(t *testing.T) {
	if !*mutants {
		t.Skip("builds the package once for each: asked for by -mutants")
	}
	mutanttest.Caught(t, "..", seededBugs,
		"TestStories", "TestStarterLibrary", "TestRailsOfTheMesh", "TestMutes", "TestLimitOfTheHost", "TestAppsAndCopiesRestTogether",
		"TestOffEndsAfterAQuietTime", "TestSuspendedTimeDoesNotCount", "TestRestartsByOthersCount", "TestWhatIsGoneIsForgotten",
		"TestChainOverTheStory", "TestLimitAndFreezeHoldOverRestarts",
	)
}
