package cli

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// hostsLike returns h1, h2 and so on, one for each letter: alive, failed, or never a voter.
func hostsLike(letters string) (hosts []api.Host) {
	for i, l := range letters {
		hosts = append(hosts, api.Host{Name: fmt.Sprint("h", i+1), Status: map[rune]string{'a': "alive", 'f': "failed", 'n': "alive"}[l], NeverVoter: l == 'n'})
	}
	return hosts
}

func TestWarningAboutQuorumIfAHostIsTakenAway(t *testing.T) {
	for hosts, want := range map[string]string{
		"a":        "",
		"aa":       "one voter",
		"faa":      "one voter",
		"aaan":     "one voter",
		"naaa":     "",
		"faaa":     "",
		"ffaa":     "Bring back h2,",
		"aaaaaaa":  "3 voters and survives the loss of only 1",
		"aaaaaaaa": "",
	} {
		if got := quorumText(hostsLike(hosts), "h1", nil); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s without h1: %q, want %q", hosts, got, want)
		}
	}
}

func TestRemoveAndLeavePrintRemainingFaultTolerance(t *testing.T) {
	for _, command := range []string{"remove h3", "remove h3 --force --yes", "leave"} {
		f := newFakeAgent(t)
		f.answer("/v1/version", api.Version{Host: "h3", Mesh: "lab"})
		f.answer("/v1/hosts", hostsLike("aaa"))
		f.answer("/v1/status", []topology.AppStatus{{App: "db", Kind: intent.KindSingleton}, {App: "web"}})
		f.answer("/v1/hosts/h3/remove", api.Removal{Host: "h3", Done: true})
		got := f.run(strings.Fields(command)...)
		for _, want := range []string{"Without h3, the mesh has one voter", "singletons stop on all hosts (db)", "ganglion token create"} {
			if !strings.Contains(got.errs, want) {
				t.Errorf("%s: %q lacks %q", command, got.errs, want)
			}
		}
	}
}
