package kernel

import (
	"net/netip"
	"testing"

	"github.com/google/nftables"
)

func TestSuggestedFirewallCommandAvoidsTheAgentsOwnChains(t *testing.T) {
	input := func(table string) *nftables.Chain {
		return &nftables.Chain{
			Table: &nftables.Table{Name: table, Family: nftables.TableFamilyIPv4},
			Name:  "in", Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookInput,
		}
	}
	for want, chains := range map[string][]*nftables.Chain{
		"iptables -I INPUT -s 10.0.0.0/24 -j ACCEPT":             {input(tableName)},
		"nft insert rule ip mine in ip saddr 10.0.0.0/24 accept": {input(tableName), input("mine")},
	} {
		if got := allowCommand(chains, netip.MustParsePrefix("10.0.0.0/24")); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
