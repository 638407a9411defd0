package compose

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
)

// ties returns place.with of each app that has one, and marks those that leave the ports of their image.
func ties(r Result) (text string) {
	for _, a := range r.Intents.Apps {
		if len(a.Place.With) > 0 {
			text += fmt.Sprint(" ", a.Service, a.Place.With)
		}
		if a.Run.NoExpose {
			text += " -" + a.Service
		}
	}
	return strings.ReplaceAll(strings.TrimSpace(text), "p-", "")
}

func TestServicesOnTheHostNetworkShareAHost(t *testing.T) {
	on := func(name, keys string) string {
		return fmt.Sprintf("  %s: {image: %[1]s, network_mode: host, %s}\n", name, keys)
	}
	pinned := func(host string) string { return "deploy: {placement: {constraints: [node.hostname == " + host + "]}}" }
	const gateway = "  g: {image: g, extra_hosts: ['host.docker.internal:host-gateway']}\n"
	a, b, c := on("a", ""), on("b", ""), on("c", "")
	for _, tc := range []struct {
		before, services, want string
		released               bool // before was deployed without groups
	}{
		{services: a + b + c + "  own: {image: own}\n", want: "b[a] c[a]"},
		{services: a + gateway, want: "g[a]"},
		{services: gateway + "  h: {image: h, extra_hosts: ['gw:host-gateway']}\n"},
		{services: a + on("b", "deploy: {mode: global}") + on("c", "scale: 2")},
		{services: on("a", "expose: [80]") + on("b", "expose: [80]")},
		{services: a + on("b", pinned("h1")) + on("c", pinned("h2")), want: "b[a]"},
		{services: "  worker: {image: a, network_mode: host, command: work}\n" + a, want: "-worker a[worker]"},
		{before: b, services: a + b, want: "a[b]"},
		{before: a + b + c, services: b + c, want: "c[b]"},
		{before: a + "  b: {image: b}\n", services: a + b, want: "b[a]"},
		{before: a + b + gateway, released: true, services: a + b + gateway},
		{before: a + b, released: true, services: c + a + b, want: "c[a]"},
	} {
		o := Options{Set: "p", Direct: true}
		if tc.before != "" {
			o.Apps = deployed("p", must(t, "services:\n"+tc.before, o))
		}
		for i := 0; tc.released && i < len(o.Apps); i++ {
			o.Apps[i].Spec.Place.With = nil
		}
		first := must(t, "services:\n"+tc.services, o)
		if got := ties(first); got != tc.want {
			t.Errorf("%s: %q, want %q", tc.services, got, tc.want)
		}
		o.Apps = deployed("p", first)
		if diff := intent.Diff(first.Intents, must(t, "services:\n"+tc.services, o).Intents); len(diff) > 0 {
			t.Errorf("%s: the second apply changes %v", tc.services, diff)
		}
	}
}

func TestFallbackToTheHostNetworkNeedsConfirmation(t *testing.T) {
	const db = "services:\n  db: {image: postgres}\n"
	plain := Options{Set: "p", Direct: true, HostNetwork: true}
	accepted, dev, again := plain, plain, plain
	accepted.Accept, dev.Dev = []string{AcceptHostNetwork}, true
	again.Apps = deployed("p", must(t, db, accepted))
	for i, tc := range []struct {
		src     string
		o       Options
		refused bool
	}{
		{db, plain, true}, {db, accepted, false}, {db, dev, false}, {db, again, false},
		{db + "  cache: {image: redis}\n", again, true},
		{"services: {a: {image: a, network_mode: host}, b: {image: b, network_mode: none}}", plain, false},
	} {
		result, err := convert(t, tc.src, tc.o)
		if text := fmt.Sprint(err, result.Notes); (err != nil) != tc.refused ||
			strings.Contains(text, "add --accept host-network") != tc.refused || !strings.Contains(text, "are open there too") {
			t.Errorf("case %d: %s", i, text)
		}
	}
}

func TestPortInHostModeIsPublishedLocally(t *testing.T) {
	const src = "services: {mail: {image: mail, ports: [{target: 25, published: 2525, mode: host}, '80:80']}}"
	before := must(t, strings.Replace(src, ", mode: host", "", 1), Options{Set: "p"})
	now := must(t, src, Options{Set: "p", Apps: deployed("p", before)})
	was, is := before.Intents.Apps[0], now.Intents.Apps[0]
	if was.Ports["port-25"].Local || !is.Ports["port-25"].Local || is.Ports["port-80"].Local || !strings.Contains(fmt.Sprint(now.Notes), "now answers only") {
		t.Errorf("%+v, %v", is.Ports, now.Notes)
	}
	if was.Version() != is.Version() || !is.WithPortsOf(was).Ports["port-25"].Local {
		t.Error("local belongs to the version")
	}
}
