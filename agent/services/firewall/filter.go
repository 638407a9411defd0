package firewall

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/workload/netns"
)

// This file decides the changes of the table "filter" of iptables, which Docker and ufw use too.

// mark begins the comment of each rule of the agent. The comment identifies the rule, because
// releases of iptables print the same matches differently.
const mark = "ganglion-agent: "

// The built-in chains.
const (
	input   = "INPUT"
	forward = "FORWARD"
	output  = "OUTPUT"
)

var builtins = []string{input, forward, output}

// accept is a rule that a built-in chain needs.
type accept struct{ match, label string }

func (a accept) String() string {
	return fmt.Sprintf(`%s -m comment --comment "%s%s" -j ACCEPT`, a.match, mark, a.label)
}

// accepts returns the rules of a built-in chain, with the link's port open from these sources.
// The table "ganglion" still isolates copies: each table may drop a packet.
func (n Need) accepts(chain string, sources []netip.Prefix) (out []accept) {
	const translated = " -m conntrack --ctstate RELATED,ESTABLISHED,DNAT"
	switch chain {
	case forward:
		return []accept{{"-i " + links, "from copies"}, {"-o " + links + translated, "to copies"}}
	case input:
		out = []accept{{"-i " + links + translated, "services and DNS"}}
		for _, s := range sources {
			out = append(out, accept{fmt.Sprintf("-s %s -p udp --dport %d", s, n.Port), fmt.Sprintf("link %d from %s", n.Port, s)})
		}
	case output:
		out = []accept{{"-o " + links, "to copies"}}
		if n.Port != 0 {
			out = append(out, accept{fmt.Sprintf("-p udp --dport %d", n.Port), fmt.Sprintf("link %d", n.Port)})
		}
	}
	return out
}

// rule is a rule as iptables-save prints it.
type rule struct {
	text    string // without "-A CHAIN"
	target  string
	comment string
	general bool // it matches all new connections, or all of one protocol
}

func (r rule) ours() bool { return strings.HasPrefix(r.comment, mark) }

// filter is the table "filter".
type filter struct {
	policies map[string]string // of all chains; "-" unless the chain is built in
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
	for w := words(text); len(w) >= 2; {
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

// words splits a rule at spaces outside of quotes.
func words(text string) (out []string) {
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

// closes reports whether a rule drops all new connections that reach it. The kernel allows no
// loops of chains.
func (f filter) closes(r rule) bool {
	if !r.general {
		return false
	}
	for _, inner := range f.rules[r.target] {
		if inner.target == "RETURN" {
			return false
		}
		if f.closes(inner) {
			return true
		}
	}
	return r.target == "DROP" || r.target == "REJECT"
}

// closed reports whether a built-in chain drops the connections that no rule names.
func (f filter) closed(chain string) bool {
	return f.policies[chain] == "DROP" || slices.ContainsFunc(f.rules[chain], f.closes)
}

// place returns the index among the rules of others at which the agent's rules belong: behind
// the rules that deny something special, and before those that log or drop all the rest.
func (f filter) place(others []rule) int {
	at := slices.IndexFunc(others, func(r rule) bool { return f.closes(r) || strings.HasPrefix(r.target, "ufw-after-") })
	if at < 0 {
		at = len(others)
	}
	for at > 0 && others[at-1].general && strings.HasSuffix(others[at-1].target, "LOG") {
		at--
	}
	return at
}

// changes returns the lines for iptables-restore that give the table the agent's rules. With a
// nil need they remove them. A chain that passes everything gets no rules. It keeps those that it
// has, so that they are there when its firewall is enabled again.
func (f filter) changes(need *Need) (lines []string) {
	for _, chain := range builtins {
		all := f.rules[chain]
		others := slices.DeleteFunc(slices.Clone(all), rule.ours)
		var want []accept
		if need != nil && (f.closed(chain) || len(others) < len(all)) {
			want = need.accepts(chain, need.sources())
		}
		at := f.place(others)
		if len(all) == len(others)+len(want) && slices.EqualFunc(all[at:at+len(want)], want, func(r rule, a accept) bool { return r.comment == mark+a.label }) {
			continue
		}
		for _, r := range all {
			if r.ours() {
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

// marked reports whether the table has a rule of the agent.
func (f filter) marked() bool {
	return slices.ContainsFunc(builtins, func(chain string) bool { return slices.ContainsFunc(f.rules[chain], rule.ours) })
}

// namesLinks reports whether a rule of the user in or below a chain names the links of copies.
func (f filter) namesLinks(chain string) bool {
	return slices.ContainsFunc(f.rules[chain], func(r rule) bool {
		return !r.ours() && (strings.Contains(r.text, "-i "+netns.LinkPrefix) || strings.Contains(r.text, "-o "+netns.LinkPrefix) || f.namesLinks(r.target))
	})
}

// advice returns the commands for each closed chain that the user has not opened. Their rules
// have no mark, so the agent leaves them alone.
func (f filter) advice(need Need, program string) (out []Advice) {
	_, ufw := f.policies["ufw-user-input"]
	var sources []netip.Prefix
	if need.Port != 0 {
		sources = append(sources, need.allPeers())
	}
	for _, chain := range builtins {
		if !f.closed(chain) || f.namesLinks(chain) {
			continue
		}
		a := Advice{Firewall: "chain " + chain + " of iptables"}
		if ufw {
			a = Advice{Firewall: "ufw", Commands: need.ufwCommands(chain)}
		} else {
			for _, r := range need.accepts(chain, sources) {
				a.Commands = append(a.Commands, fmt.Sprintf("%s -I %s %s -j ACCEPT", program, chain, r.match))
			}
		}
		out = append(out, a)
	}
	return out
}

// ufwCommands are wider than the agent's own rules: ufw cannot match translated connections.
func (n Need) ufwCommands(chain string) []string {
	switch {
	case chain == forward:
		return []string{"ufw route allow in on " + links, "ufw route allow out on " + links}
	case chain == input && n.Port != 0:
		return []string{"ufw allow in on " + links, fmt.Sprintf("ufw allow proto udp from %s to any port %d", n.allPeers(), n.Port)}
	case chain == input:
		return []string{"ufw allow in on " + links}
	case n.Port != 0:
		return []string{"ufw allow out on " + links, fmt.Sprintf("ufw allow out %d/udp", n.Port)}
	}
	return []string{"ufw allow out on " + links}
}
