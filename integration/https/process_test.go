//go:build linux

package https

import (
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/rig"
)

func TestRouteAnswers(t *testing.T) {
	t.Parallel()
	r := rig.New(t, 2)
	r.Hosts[1].Flags = []string{"--voter", "never"}
	r.Start()
	h1 := r.Hosts[0]
	h1.Must("apply", h1.File("web.hcl", webApp(t, "web", "hello", route("web.test", "off"))))
	for _, h := range r.Hosts {
		t.Log(awaitAnswer(t, browser(h1, h.Addr, nil), "http://web.test/", "hello"))
	}
	t.Log(h1.Must("hosts", "-o", "json"), h1.Log())
}
