package firewall

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"github.com/ganglion-mesh/ganglion/workload/netns"
)

// This file finds the chains of nftables that the agent cannot open. They belong to a file of the
// user, whose next load would undo any change.

// plainName matches a name that can stand in a shell command without quotes.
var plainName = regexp.MustCompile(`^[A-Za-z0-9_.-]+$`)

func ofIPTables(c *nftables.Chain) bool {
	return c.Table.Family == nftables.TableFamilyIPv4 && c.Table.Name == "filter" && slices.Contains(builtins, c.Name)
}

func ofFirewalld(c *nftables.Chain) bool { return c.Table.Name == "firewalld" }

// hookOf returns the built-in chain of iptables that has the place of a chain, or "" unless the
// chain filters IPv4 for another program than ganglion and firewalld.
func hookOf(c *nftables.Chain) string {
	if c.Hooknum == nil || c.Type != nftables.ChainTypeFilter || c.Table.Family != nftables.TableFamilyIPv4 && c.Table.Family != nftables.TableFamilyINet ||
		strings.HasPrefix(c.Table.Name, "ganglion") || strings.HasPrefix(c.Table.Name, "firewalld") {
		return ""
	}
	return map[nftables.ChainHook]string{*nftables.ChainHookInput: input, *nftables.ChainHookForward: forward, *nftables.ChainHookOutput: output}[*c.Hooknum]
}

// blocks reports whether a base chain drops what no rule names, and has no rule for the links.
func blocks(conn *nftables.Conn, c *nftables.Chain) bool {
	rules, err := conn.GetRules(c.Table, c)
	closed := c.Policy != nil && *c.Policy == nftables.ChainPolicyDrop || len(rules) > 0 && dropsAll(rules[len(rules)-1].Exprs)
	return err == nil && closed && !namesLinks(conn, rules, map[string]bool{})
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

// namesLinks reports whether rules, or the sets and chains that they use, name the links of copies.
func namesLinks(conn *nftables.Conn, rules []*nftables.Rule, seen map[string]bool) bool {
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
					found = namesLinks(conn, inner, seen)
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
func (n Need) nftAdvice(c *nftables.Chain) Advice {
	const pattern = `"` + netns.LinkPrefix + `*"`
	var lines []string
	switch hookOf(c) {
	case forward:
		lines = []string{"iifname " + pattern, "oifname " + pattern}
	case input:
		if lines = []string{"iifname " + pattern + " ct status dnat"}; n.Port != 0 {
			lines = append(lines, fmt.Sprintf("ip saddr %s udp dport %d", n.allPeers(), n.Port))
		}
	case output:
		if lines = []string{"oifname " + pattern}; n.Port != 0 {
			lines = append(lines, fmt.Sprintf("udp dport %d", n.Port))
		}
	}
	where := "ip "
	if c.Table.Family == nftables.TableFamilyINet {
		where = "inet "
	}
	if plainName.MatchString(c.Table.Name + c.Name) {
		where += c.Table.Name + " " + c.Name
	} else {
		where += "TABLE CHAIN"
	}
	return Advice{Firewall: "nftables", Commands: []string{fmt.Sprintf("nft 'insert rule %s %s accept'", where, strings.Join(lines, " accept; insert rule "+where+" "))}}
}
