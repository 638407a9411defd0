package resolver

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

func TestNamesAndAliasesResolveWithinTheirNetworks(t *testing.T) {
	type networks = map[string]intent.Network
	table := names.Table{Range: netip.MustParsePrefix("198.19.0.0/17"), Apps: map[string]names.App{}}
	for i, r := range []names.Reach{
		{Set: "a", Service: "db", Networks: networks{"edge": {External: true, Aliases: []string{"cache", "b-web.main.internal", "localhost"}}}},
		{Set: "b", Service: "Web", Networks: networks{"edge": {External: true}, "back": {Aliases: []string{"any", "redis"}}}},
		{Set: "b", Service: "redis", Networks: networks{"back": {Aliases: []string{"cache", "any"}}}},
		{Set: "a", Service: "job", Networks: networks{"back": {}, "edge": {}}},
	} {
		table.Apps[r.Set+"-"+strings.ToLower(r.Service)] = names.App{Slot: i + 1, Reach: r}
	}
	sets := NewAppNameIndex("main.internal", table, table.View(names.LocalHostState{}))
	for question, want := range map[string]string{
		"b-web db": "a-db", "b-web a-db": "a-db", "a-db web": "b-web",
		"b-web cache": "b-redis", // its own set wins
		"b-web redis": "b-redis", // a service wins over an alias
		"b-web any":   "b-web", "b-redis any": "b-redis",
		"a-db any":  "", // an alias belongs to one network
		"a-job web": "", "a-job db": "", "b-redis db": "",
		"b-web b-web.main.internal": "", "b-web localhost": "",
	} {
		app, name, _ := strings.Cut(question, " ")
		if got, _ := sets.resolveShortName(app, name); got.app != want {
			t.Errorf("%s: %q, want %q", question, got.app, want)
		}
	}
	if got := sets.HostsFileEntries("b-web", true)["Web"]; got.String() != "198.19.0.2" {
		t.Errorf("a one-off finds its app at %v", got)
	}
	hosts := sets.HostsFileEntries("b-web", false)
	if own, ok := hosts["Web"]; !ok || own.IsValid() || hosts["b-web.main.internal"].String() != "198.19.0.2" {
		t.Errorf("the hosts file of b-web: %v", hosts)
	}
}
