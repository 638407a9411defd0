package firewall

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/workload/netns"
)

// This file computes the agent's changes to the iptables table "filter", which Docker and ufw use too.

// commentPrefix begins the comment of each iptables rule that the agent adds. The comment identifies the rule, because
// releases of iptables print the same matches differently.
const commentPrefix = "ganglion-agent: "

// The built-in chains.
const (
	chainInput   = "INPUT"
	chainForward = "FORWARD"
	chainOutput  = "OUTPUT"
)

var builtinChains = []string{chainInput, chainForward, chainOutput}

// acceptRule is an ACCEPT rule that the agent adds to a built-in iptables chain.
type acceptRule struct{ match, label string }

func (a acceptRule) String() string {
	return fmt.Sprintf(`%s -m comment --comment "%s%s" -j ACCEPT`, a.match, commentPrefix, a.label)
}

// acceptRules returns the rules that a built-in chain needs, with the link's port open to the given sources. They do not
// weaken the isolation of copies, because the table "ganglion" can still drop a packet.
func (t RequiredTraffic) acceptRules(chain string, sources []netip.Prefix) (out []acceptRule) {
	const translated = " -m conntrack --ctstate RELATED,ESTABLISHED,DNAT"
	switch chain {
	case chainForward:
		return []acceptRule{{"-i " + linkPattern, "from copies"}, {"-o " + linkPattern + translated, "to copies"}}
	case chainInput:
		out = []acceptRule{{"-i " + linkPattern + translated, "services and DNS"}}
		for _, s := range sources {
			out = append(out, acceptRule{fmt.Sprintf("-s %s -p udp --dport %d", s, t.Port), fmt.Sprintf("link %d from %s", t.Port, s)})
		}
	case chainOutput:
		out = []acceptRule{{"-o " + linkPattern, "to copies"}}
		if t.Port != 0 {
			out = append(out, acceptRule{fmt.Sprintf("-p udp --dport %d", t.Port), fmt.Sprintf("link %d", t.Port)})
		}
	}
	return out
}

// rule is a rule as iptables-save prints it.
type rule struct {
	text    string // without "-A CHAIN"
	target  string
	comment string
	general bool // the rule matches all new connections, or all new connections of one protocol
}

func (r rule) isOurs() bool { return strings.HasPrefix(r.comment, commentPrefix) }

// filter is the parsed iptables table "filter".
type filter struct {
	policies map[string]string // default policy by chain name; "-" for a user-defined chain
	rules    map[string][]rule
}

// parseFilter reads the output of iptables-save -t filter.
func parseFilter(saved string) filter {
	f := filter{policies: map[string]string{}, rules: map[string][]rule{}}
	for line := range strings.Lines(saved) {
		switch parts := strings.SplitN(strings.TrimSpace(line), " ", 3); {
		case len(parts) < 3:
		case parts[0] == "-A":
			f.rules[parts[1]] = append(f.rules[parts[1]], parseRule(parts[2]))
		case strings.HasPrefix(parts[0], ":"):
			f.policies[parts[0][1:]] = parts[1]
		}
	}
	return f
}

func parseRule(text string) rule {
	r := rule{text: text, general: true}
	for w := splitWords(text); len(w) >= 2; {
		switch option, value := w[0], w[1]; option {
		case "-j", "-g":
			r.target = value
			return r
		case "--comment":
			r.comment = value
		case "--ctstate", "--state":
			r.general = r.general && strings.Contains(value, "NEW")
		case "-p":
			r.general = r.general && (value == "tcp" || value == "udp")
		case "-m":
			r.general = r.general && slices.Contains([]string{"comment", "conntrack", "state", "tcp", "udp", "limit"}, value)
		case "--limit", "--limit-burst":
		default:
			r.general, w = false, w[1:]
			continue
		}
		w = w[2:]
	}
	return r
}

// splitWords splits a rule at spaces outside of quotes.
func splitWords(text string) (out []string) {
	var word []byte
	quoted := false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\' && i+1 < len(text):
			i++
			word = append(word, text[i])
		case c == '"':
			quoted = !quoted
		case c == ' ' && !quoted:
			out, word = append(out, string(word)), nil
		default:
			word = append(word, c)
		}
	}
	return append(out, string(word))
}

// dropsAll reports whether a rule drops all new connections that reach it, itself or in the chain that it jumps to. The
// recursion ends because the kernel allows no loops of chains.
func (f filter) dropsAll(r rule) bool {
	if !r.general {
		return false
	}
	for _, inner := range f.rules[r.target] {
		if inner.target == "RETURN" {
			return false
		}
		if f.dropsAll(inner) {
			return true
		}
	}
	return r.target == "DROP" || r.target == "REJECT"
}

// dropsByDefault reports whether a built-in chain drops the connections that no rule accepts.
func (f filter) dropsByDefault(chain string) bool {
	return f.policies[chain] == "DROP" || slices.ContainsFunc(f.rules[chain], f.dropsAll)
}

// insertIndex returns where the agent's rules belong among the other rules of a chain: after the rules that deny something
// specific, and before those that log or drop all the rest.
func (f filter) insertIndex(others []rule) int {
	at := slices.IndexFunc(others, func(r rule) bool { return f.dropsAll(r) || strings.HasPrefix(r.target, "ufw-after-") })
	if at < 0 {
		at = len(others)
	}
	for at > 0 && others[at-1].general && strings.HasSuffix(others[at-1].target, "LOG") {
		at--
	}
	return at
}

// changes returns the iptables-restore lines that add the agent's rules to the table, or remove them if need is nil. A chain
// that accepts everything gets no rules, unless it already has rules of the agent. Those are kept for when the firewall is
// enabled again.
func (f filter) changes(need *RequiredTraffic) (lines []string) {
	for _, chain := range builtinChains {
		all := f.rules[chain]
		others := slices.DeleteFunc(slices.Clone(all), rule.isOurs)
		var want []acceptRule
		if need != nil && (f.dropsByDefault(chain) || len(others) < len(all)) {
			want = need.acceptRules(chain, need.sourcePrefixes())
		}

		at := f.insertIndex(others)
		if len(all) == len(others)+len(want) &&
			slices.EqualFunc(all[at:at+len(want)], want, func(r rule, a acceptRule) bool { return r.comment == commentPrefix+a.label }) {
			continue
		}

		for _, r := range all {
			if r.isOurs() {
				lines = append(lines, "-D "+chain+" "+r.text)
			}
		}
		for i, a := range want {
			if at == len(others) {
				lines = append(lines, fmt.Sprintf("-A %s %s", chain, a))
			} else {
				lines = append(lines, fmt.Sprintf("-I %s %d %s", chain, at+i+1, a))
			}
		}
	}
	return lines
}

// hasAgentRules reports whether the table has a rule of the agent.
func (f filter) hasAgentRules() bool {
	return slices.ContainsFunc(builtinChains, func(chain string) bool { return slices.ContainsFunc(f.rules[chain], rule.isOurs) })
}

// hasUserRuleForLinks reports whether a user's rule in a chain, or in a chain that it jumps to, mentions the copies'
// interfaces.
func (f filter) hasUserRuleForLinks(chain string) bool {
	return slices.ContainsFunc(f.rules[chain], func(r rule) bool {
		return !r.isOurs() && (strings.Contains(r.text, "-i "+netns.LinkPrefix) ||
			strings.Contains(r.text, "-o "+netns.LinkPrefix) || f.hasUserRuleForLinks(r.target))
	})
}

// advice returns the commands with which the user can open each chain that blocks copies. The suggested rules lack the
// agent's comment, so the agent never removes them.
func (f filter) advice(need RequiredTraffic, program string) (out []Advice) {
	_, ufw := f.policies["ufw-user-input"]
	var sources []netip.Prefix
	if need.Port != 0 {
		sources = append(sources, need.prefixCoveringPeers())
	}

	for _, chain := range builtinChains {
		if !f.dropsByDefault(chain) || f.hasUserRuleForLinks(chain) {
			continue
		}
		a := Advice{Firewall: "chain " + chain + " of iptables"}
		if ufw {
			a = Advice{Firewall: "ufw", Commands: need.ufwCommands(chain)}
		} else {
			for _, r := range need.acceptRules(chain, sources) {
				a.Commands = append(a.Commands, fmt.Sprintf("%s -I %s %s -j ACCEPT", program, chain, r.match))
			}
		}
		out = append(out, a)
	}
	return out
}

// ufwCommands returns the ufw commands that open a chain. They allow more than the agent's own rules, because ufw cannot
// match on DNAT state.
func (t RequiredTraffic) ufwCommands(chain string) []string {
	switch {
	case chain == chainForward:
		return []string{"ufw route allow in on " + linkPattern, "ufw route allow out on " + linkPattern}
	case chain == chainInput && t.Port != 0:
		return []string{"ufw allow in on " + linkPattern, fmt.Sprintf("ufw allow proto udp from %s to any port %d", t.prefixCoveringPeers(), t.Port)}
	case chain == chainInput:
		return []string{"ufw allow in on " + linkPattern}
	case t.Port != 0:
		return []string{"ufw allow out on " + linkPattern, fmt.Sprintf("ufw allow out %d/udp", t.Port)}
	}
	return []string{"ufw allow out on " + linkPattern}
}
