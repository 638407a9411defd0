package agent

import (
	"slices"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
)

func TestAgentConfigOverridesTheRepairsThatAHostBlockAllows(t *testing.T) {
	const command, web, mail = "/bin/ip link set eth0 up", "web.service", "mail.service"
	block := intent.Host{LocalRepairs: []string{command, web, mail}}
	for name, c := range map[string]struct {
		own    Config
		want   []string
		faulty bool
	}{
		"no key":            {Config{}, []string{command, web, mail}, false},
		"commands allowed":  {Config{AllowRun: true}, []string{command, web, mail}, false},
		"commands refused":  {Config{OwnKeys: []string{"allow_run"}}, []string{web, mail}, true},
		"all units refused": {Config{OwnKeys: []string{"reflex_units"}}, []string{command}, true},
		"one unit allowed":  {Config{ReflexUnits: []string{web}}, []string{command, web}, true},
		"repairs of its own": {
			Config{OwnKeys: []string{"allow_run"}, LocalRepairs: []string{command}}, []string{command}, false,
		},
	} {
		got := c.own.withHostBlock(block)
		if !slices.Equal(got.LocalRepairs, c.want) || (got.hostBlocks.applyError != "") != c.faulty {
			t.Errorf("%s: repairs %q, fault %q", name, got.LocalRepairs, got.hostBlocks.applyError)
		}
	}
}
