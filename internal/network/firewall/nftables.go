package firewall

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/workload/netns"
)

// This file detects user-written nftables chains that block the copies' traffic. The agent only suggests rules for them,
// because reloading the user's rules file would undo any edit.

// shellSafeName matches a name that can stand in a shell command without quotes.
var shellSafeName = lazyregexp.New(`^[A-Za-z0-9_.-]+$`)

func isIPTablesChain(c *nftables.Chain) bool {
	return c.Table.Family == nftables.TableFamilyIPv4 && c.Table.Name == "filter" && slices.Contains(builtinChains, c.Name)
}

func isFirewalldChain(c *nftables.Chain) bool { return c.Table.Name == "firewalld" }

// builtinChainForHook returns the name of the built-in iptables chain (INPUT, FORWARD or OUTPUT) that has the same hook as c. It returns
// "" unless c is an IPv4 filter chain of a program other than ganglion and firewalld.
func builtinChainForHook(c *nftables.Chain) string {
	if c.Hooknum == nil || c.Type != nftables.ChainTypeFilter || c.Table.Family != nftables.TableFamilyIPv4 && c.Table.Family != nftables.TableFamilyINet ||
		strings.HasPrefix(c.Table.Name, "ganglion") || strings.HasPrefix(c.Table.Name, "firewalld") {
		return ""
	}
	return map[nftables.ChainHook]string{
		*nftables.ChainHookInput: chainInput, *nftables.ChainHookForward: chainForward, *nftables.ChainHookOutput: chainOutput,
	}[*c.Hooknum]
}

// blocksCopies reports whether a base chain drops packets by default and has no rule for the copies' interfaces.
func blocksCopies(conn *nftables.Conn, c *nftables.Chain) bool {
	rules, err := conn.GetRules(c.Table, c)
	closed := c.Policy != nil && *c.Policy == nftables.ChainPolicyDrop || len(rules) > 0 && dropsAll(rules[len(rules)-1].Exprs)
	return err == nil && closed && !mentionsCopyInterfaces(conn, rules, map[string]bool{})
}

func dropsAll(exprs []expr.Any) bool {
	for _, e := range exprs {
		switch e := e.(type) {
		case *expr.Counter, *expr.Log:
		case *expr.Reject:
			return true
		case *expr.Verdict:
			return e.Kind == expr.VerdictDrop
		default:
			return false
		}
	}
	return false
}

// mentionsCopyInterfaces reports whether rules, or the sets and chains that they use, mention the copies' interfaces.
func mentionsCopyInterfaces(conn *nftables.Conn, rules []*nftables.Rule, seen map[string]bool) bool {
	isLink := func(data []byte) bool { return bytes.HasPrefix(data, []byte(netns.LinkPrefix)) }
	for _, r := range rules {
		for _, e := range r.Exprs {
			found := false
			switch e := e.(type) {
			case *expr.Cmp:
				found = isLink(e.Data)
			case *expr.Lookup:
				if set, err := conn.GetSetByName(r.Table, e.SetName); err == nil && set.KeyType.Name == nftables.TypeIFName.Name {
					elements, _ := conn.GetSetElements(set)
					found = slices.ContainsFunc(elements, func(e nftables.SetElement) bool { return isLink(e.Key) })
				}
			case *expr.Verdict:
				if e.Chain != "" && !seen[e.Chain] {
					seen[e.Chain] = true
					inner, _ := conn.GetRules(r.Table, &nftables.Chain{Name: e.Chain})
					found = mentionsCopyInterfaces(conn, inner, seen)
				}
			}
			if found {
				return true
			}
		}
	}
	return false
}

// nftAdvice returns the commands that open a base chain.
func (t RequiredTraffic) nftAdvice(c *nftables.Chain) Advice {
	const pattern = `"` + netns.LinkPrefix + `*"`
	var lines []string
	switch builtinChainForHook(c) {
	case chainForward:
		lines = []string{"iifname " + pattern, "oifname " + pattern}
	case chainInput:
		if lines = []string{"iifname " + pattern + " ct status dnat"}; t.Port != 0 {
			lines = append(lines, fmt.Sprintf("ip saddr %s udp dport %d", t.prefixCoveringPeers(), t.Port))
		}
	case chainOutput:
		if lines = []string{"oifname " + pattern}; t.Port != 0 {
			lines = append(lines, fmt.Sprintf("udp dport %d", t.Port))
		}
	}

	where := "ip "
	if c.Table.Family == nftables.TableFamilyINet {
		where = "inet "
	}
	if shellSafeName().MatchString(c.Table.Name + c.Name) {
		where += c.Table.Name + " " + c.Name
	} else {
		where += "TABLE CHAIN"
	}
	return Advice{
		Firewall: "nftables",
		Commands: []string{fmt.Sprintf("nft 'insert rule %s %s accept'", where, strings.Join(lines, " accept; insert rule "+where+" "))},
	}
}
