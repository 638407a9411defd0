package reflexer

import (
	"fmt"
	"slices"
	"testing"

	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

func TestGossipTagsDecideWhetherRepairsAreStaggered(t *testing.T) {
	redis, many := []string{"nginx", "redis"}, slices.Repeat([]string{"other"}, maxTaggedRepairs+1)
	for name, c := range map[string]struct {
		rulesOfHosts [][]string // the first host is this one
		want         bool
	}{
		"only here":             {[][]string{redis, nil, {"nginx"}}, true},
		"on two hosts":          {[][]string{redis, redis, nil}, true},
		"on three hosts":        {[][]string{redis, redis, redis}, false},
		"not yet in my own tag": {[][]string{nil, redis, redis}, false},
		"too many to tell":      {[][]string{redis, many, many}, false},
	} {
		var members []gossip.Member
		for i, rules := range c.rulesOfHosts {
			// A host that is cut off sees all others as failed.
			members = append(members, gossip.Member{Name: fmt.Sprint("h", i), Status: gossip.StatusFailed, Tags: map[string]string{mesh.TagRepairs: repairsTag(rules)}})
		}
		if got := hasFewHosts("redis", "h0", members); got != c.want {
			t.Errorf("%s: few hosts: %v", name, got)
		}
	}
}
