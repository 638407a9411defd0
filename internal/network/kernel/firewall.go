package kernel

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/google/nftables"
)

// AllowCommand returns the command that makes this host's firewall accept everything from a
// network. An accept in the table "ganglion" would not help: each table may drop a packet.
func AllowCommand(from netip.Prefix) string {
	var chains []*nftables.Chain
	if conn, err := nftables.New(); err == nil {
		chains, _ = conn.ListChains() // without the right to list chains, the plain iptables command is returned
	}
	return allowCommand(chains, from)
}

func allowCommand(chains []*nftables.Chain, from netip.Prefix) string {
	chains = slices.DeleteFunc(chains, func(c *nftables.Chain) bool { return strings.HasPrefix(c.Table.Name, tableName) })
	match, iptables := "ip", "iptables"
	if from.Addr().Is6() {
		match, iptables = "ip6", "ip6tables"
	}
	has := func(is func(*nftables.Chain) bool) bool { return slices.ContainsFunc(chains, is) }
	switch {
	case has(func(c *nftables.Chain) bool { return c.Table.Name == "firewalld" }):
		return fmt.Sprintf("firewall-cmd --permanent --zone=trusted --add-source=%s && firewall-cmd --reload", from)
	case has(func(c *nftables.Chain) bool { return c.Name == "ufw-user-input" }):
		return fmt.Sprintf("ufw allow from %s", from)
	}

	// Without firewalld or ufw, suggest a rule for an nftables input chain. Prefer a chain that drops by default.
	family := familyOf(from.Addr()).table
	inputs := slices.DeleteFunc(chains, func(c *nftables.Chain) bool {
		return c.Type != nftables.ChainTypeFilter || c.Hooknum == nil || *c.Hooknum != *nftables.ChainHookInput ||
			c.Table.Family != family && c.Table.Family != nftables.TableFamilyINet || !isShellSafe(c.Table.Name) || !isShellSafe(c.Name)
	})
	if i := slices.IndexFunc(inputs, func(c *nftables.Chain) bool { return c.Policy != nil && *c.Policy == nftables.ChainPolicyDrop }); i >= 0 {
		inputs = inputs[i:]
	}
	if len(inputs) == 0 || inputs[0].Table.Name == "filter" && inputs[0].Name == "INPUT" {
		return fmt.Sprintf("%s -I INPUT -s %s -j ACCEPT", iptables, from)
	}

	inputChain, kind := inputs[0], match
	if inputChain.Table.Family == nftables.TableFamilyINet {
		kind = "inet"
	}
	return fmt.Sprintf("nft insert rule %s %s %s %s saddr %s accept", kind, inputChain.Table.Name, inputChain.Name, match, from)
}

// isShellSafe reports whether a name can stand in a shell command without quotes.
func isShellSafe(name string) bool {
	return !slices.ContainsFunc([]byte(name), func(c byte) bool {
		return !('a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || c == '_' || c == '-' || c == '.')
	})
}
