package kernel

import (
	"cmp"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

// A client repeats a SYN that gets no answer, and the rules below send each repetition to a backend that the connection has not
// tried. They drop a backend's reset while another backend is left, so that the client repeats a refused SYN too.
//
// The conntrack entry of an attempt expires just before the next SYN, which is therefore translated anew. One set for each attempt
// counts the SYNs, and a hash of the client's address and port gives the order of the backends.
const (
	// maxAttempts bounds how long resets are hidden. Linux sends its sixth SYN after 5 s, or before 6.5 after 31 s.
	maxAttempts = 6

	rememberAttemptFor = 40 * time.Second      // longer than maxAttempts take
	forgetAttemptAfter = 20 * time.Millisecond // whole ticks at each usual rate of the kernel's clock
	maxConnecting      = 1 << 16               // while a set is full, new connections skip its attempt

	// Names of conntrack timeout policies, and how long an entry waits for an answer under each.
	earlyAttemptPolicy  = "early-attempt"
	earlyAttemptSeconds = 1
	lastAttemptPolicy   = "last-attempt"
	lastAttemptSeconds  = 3 // a path with a round trip of over a second still connects

	// attemptMarks are the bits of the connection mark that hold the index of an attempt. The first attempt leaves the mark alone.
	attemptMarks = 7 << attemptShift
	attemptShift = 13

	chainAnswers     = "answers"
	sourceHashSeed   = 1 // the kernel would draw a seed for each rule
	featureTestTable = tableName + "-test"
)

// attemptSet returns the name of the set of the connections that have made their nth attempt and have no answer yet.
func attemptSet(n int) string { return "attempt-" + strconv.Itoa(n) }

// addTimeoutPolicies adds the policies of the attempts.
func (r *ruleset) addTimeoutPolicies() {
	// The library would send its own value for each other TCP state. Without them, the kernel takes the host's settings.
	clear(expr.CtStateTCPTimeoutDefaults)
	add := func(name string, seconds uint32) {
		r.conn.AddObj(&nftables.NamedObj{Table: r.table, Name: name, Type: nftables.ObjTypeCtTimeout, Obj: &expr.CtTimeout{
			L3Proto: uint16(r.family.table), L4Proto: unix.IPPROTO_TCP, Policy: expr.CtStatePolicyTimeout{expr.CtStateTCPSYNSENT: seconds},
		}})
	}
	add(earlyAttemptPolicy, earlyAttemptSeconds)
	add(lastAttemptPolicy, lastAttemptSeconds)
}

func useTimeoutPolicy(name string) []expr.Any {
	return exprList(&expr.Objref{Type: int(nftables.ObjTypeCtTimeout), Name: name})
}

// countingChain returns the name of the chain that counts the SYNs of a connection with the given number of attempts.
func countingChain(attempts int) string { return "count-to-" + strconv.Itoa(attempts) }

// addCountingChains adds the chains that put the index of a SYN's attempt into the connection mark, and limit how long the attempt
// lasts. A repeated SYN notes its destination as unanswered, because the next backend's answer hides the silence of the former.
func (r *ruleset) addCountingChains() {
	r.addTimeoutPolicies()
	last := slices.Concat(markNoRetry(), useTimeoutPolicy(lastAttemptPolicy))
	for attempts := 2; attempts <= maxAttempts; attempts++ {
		var rules [][]expr.Any
		for i := range attempts {
			rule := slices.Concat(matchProtocol(unix.IPPROTO_TCP), r.loadConnection(), matchSetNonMember(attemptSet(i+1)), addToSet(attemptSet(i+1)))
			if i > 0 {
				rule = slices.Concat(rule, r.noteUnanswered(), markAttempt(i))
			}
			limit := useTimeoutPolicy(earlyAttemptPolicy)
			if i == attempts-1 {
				limit = last
			}
			rules = append(rules, slices.Concat(rule, limit, exprList(&expr.Verdict{Kind: expr.VerdictReturn})))
		}
		r.addRegularChain(countingChain(attempts), append(rules, slices.Concat(markAttempt(attempts), last))...)
	}
}

// markAttempt puts the index of an attempt into the connection mark.
func markAttempt(index int) []expr.Any {
	return []expr.Any{
		&expr.Ct{Key: expr.CtKeyMARK, Register: reg},
		&expr.Bitwise{SourceRegister: reg, DestRegister: reg, Len: 4, Mask: nativeUint32(^uint32(attemptMarks)), Xor: attemptMark(index)},
		&expr.Ct{Key: expr.CtKeyMARK, Register: reg, SourceRegister: true},
	}
}

func attemptMark(index int) []byte { return nativeUint32(uint32(index) << attemptShift) }

// addRetryRules adds the rules that send each attempt of the matching TCP connections to another backend, and later SYNs to random ones.
func (r *ruleset) addRetryRules(chain *nftables.Chain, match []expr.Any, backends []names.Backend) {
	orders, n := planAttempts(backends), len(backends)
	matchAttempt := func(index int) []expr.Any {
		return slices.Concat(match, exprList(&expr.Ct{Key: expr.CtKeyMARK, Register: reg}), maskedEquals(nativeUint32(attemptMarks), attemptMark(index)))
	}
	r.addRules(chain,
		slices.Concat(match, jump(countingChain(len(orders)))),
		slices.Concat(matchAttempt(0), r.hashSource(n, 0), r.translateByIndex(orders[0])))

	// Repeated SYNs share one map, because the time to write a table grows with the square of its maps. The packet's priority carries
	// the index to that map's rule. Unlike a mark, it decides no route and ends with this packet.
	storeIndex := exprList(&expr.Meta{Key: expr.MetaKeyPRIORITY, Register: reg, SourceRegister: true})
	r.addRules(chain, slices.Concat(match, drawIndex(n), storeIndex))
	for i := 1; i < len(orders); i++ {
		r.addRules(chain, slices.Concat(matchAttempt(i), r.hashSource(n, i*n), storeIndex))
	}
	r.addRules(chain, slices.Concat(match, exprList(&expr.Meta{Key: expr.MetaKeyPRIORITY, Register: reg}), r.translateByIndex(slices.Concat(orders...))))
}

// ruleToRetryOnlyOnce returns the rule for the matching TCP connections if addRetryRules does not count their attempts. It lets a
// connection's second reset reach the client.
func (r *ruleset) ruleToRetryOnlyOnce(match []expr.Any) []expr.Any {
	return slices.Concat(match, r.loadConnection(), matchSetMember(attemptSet(1)), markNoRetry())
}

// addAnswerChains adds the sets of attempts, and the chains for the answers to translated SYNs. Those chains come after source NAT,
// where an answer has the addresses that the client knows.
func (r *ruleset) addAnswerChains() {
	// Conntrack has removed a refused connection by now, so the client's next SYN is balanced anew.
	hideReset := slices.Concat(matchTCPFlags(tcpRST|tcpACK), r.matchServiceConnection(), matchWithoutNoRetryMark(),
		r.loadAnsweredConnection(), addToSet(attemptSet(1)), drop())

	// Any other answer ends the attempts, and the client may use its port again. The elements expire, because a rule that deletes
	// them needs a newer kernel.
	rules, addr, port := [][]expr.Any{hideReset}, r.family.addrType, nftables.TypeInetService
	for n := 1; n <= maxAttempts; n++ {
		r.err = cmp.Or(r.err, r.conn.AddSet(&nftables.Set{
			Table: r.table, Name: attemptSet(n), KeyType: nftables.MustConcatSetType(addr, port, addr, port),
			Dynamic: true, HasTimeout: true, Timeout: rememberAttemptFor, Size: maxConnecting,
		}, nil))
		connection := slices.Concat(matchProtocol(unix.IPPROTO_TCP), r.loadAnsweredConnection())
		expire := &expr.Dynset{SrcRegKey: firstWord, SetName: attemptSet(n), Operation: unix.NFT_DYNSET_OP_UPDATE, Timeout: forgetAttemptAfter}
		rules = append(rules, slices.Concat(connection, matchSetNonMember(attemptSet(n)), accept()), slices.Concat(connection, exprList(expire)))
	}
	r.addRegularChain(chainAnswers, rules...)

	toAnswers := slices.Concat(
		exprList(&expr.Ct{Key: expr.CtKeySTATUS, Register: reg}), maskedEquals(nativeUint32(ctAssured|ctDNAT), nativeUint32(ctDNAT)),
		exprList(&expr.Ct{Key: expr.CtKeyDIRECTION, Register: reg}), equals([]byte{ctReply}),
		matchProtocol(unix.IPPROTO_TCP), goTo(chainAnswers))
	r.addBaseChain("answers-input", nftables.ChainTypeFilter, nftables.ChainHookInput, priorityAnswers, toAnswers)
	r.addBaseChain("answers-postrouting", nftables.ChainTypeFilter, nftables.ChainHookPostrouting, priorityAnswers, toAnswers)
}

// loadConnection loads the key of the sets of attempts from a client's packet.
func (r *ruleset) loadConnection() []expr.Any {
	return slices.Concat(r.loadSource(firstWord), r.loadDestination(firstWord+r.family.addrType.Bytes/4+1))
}

// loadAnsweredConnection loads the same key as loadConnection from a packet to the client.
func (r *ruleset) loadAnsweredConnection() []expr.Any {
	return slices.Concat(r.loadDestination(firstWord), r.loadSource(firstWord+r.family.addrType.Bytes/4+1))
}

func matchSetNonMember(set string) []expr.Any {
	return exprList(&expr.Lookup{SourceRegister: firstWord, SetName: set, Invert: true})
}

// addToSet adds the key in the registers from firstWord on to a set. The rule ends if the set is full.
func addToSet(set string) []expr.Any {
	return exprList(&expr.Dynset{SrcRegKey: firstWord, SetName: set, Operation: unix.NFT_DYNSET_OP_ADD})
}

// hashSource loads offset plus a number below n that depends only on the packet's source address and port.
func (r *ruleset) hashSource(n, offset int) []expr.Any {
	return append(r.loadSource(firstWord), &expr.Hash{
		Type: expr.HashTypeJenkins, SourceRegister: firstWord, Length: r.family.addrType.Bytes + 4, Seed: sourceHashSeed,
		Modulus: uint32(n), Offset: uint32(offset), DestRegister: reg,
	})
}

// loadSource loads the packet's source address and port as a concatenation.
func (r *ruleset) loadSource(into uint32) []expr.Any {
	size := r.family.addrType.Bytes
	return []expr.Any{
		&expr.Payload{DestRegister: into, Base: expr.PayloadBaseNetworkHeader, Offset: r.family.daddrOffset - size, Len: size},
		&expr.Payload{DestRegister: into + size/4, Base: expr.PayloadBaseTransportHeader, Len: 2},
	}
}

// loadDestination is like loadSource, for the destination.
func (r *ruleset) loadDestination(into uint32) []expr.Any {
	size := r.family.addrType.Bytes
	return []expr.Any{&expr.Payload{DestRegister: into, Base: expr.PayloadBaseNetworkHeader, Offset: r.family.daddrOffset, Len: size}, loadPort(into + size/4)}
}

// kernelCanRetry reports whether the kernel has all that addRetryRules needs. Its transaction leaves nothing behind.
func (b *Balancer) kernelCanRetry(serviceRange netip.Prefix) bool {
	return b.commit(func(c *nftables.Conn) error {
		r := newRuleset(c, serviceRange)
		r.table.Name = featureTestTable
		c.AddTable(r.table)
		r.addTimeoutPolicies()
		r.addRegularChain("test", slices.Concat(r.hashSource(2, 0), useTimeoutPolicy(earlyAttemptPolicy)))
		c.DelTable(r.table)
		return r.err
	}) == nil
}
