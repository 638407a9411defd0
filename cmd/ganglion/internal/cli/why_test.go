package cli

import (
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/events"
)

func TestWhyFitsTheTerminal(t *testing.T) {
	reason := "No module named http.sever" + strings.Repeat(", and more", 20)
	e := events.Event{
		Source: "/hosts/h1", Type: events.TypePrefix + "rollout.rolledback", Subject: "rollout/web",
		Data: []byte(mustJSON(t, events.RolloutRolledback{Version: "2fc8e9f390e4", To: "815e3757ac0c", Reason: reason})),
	}
	c := &cli{outIsTerminal: true, columns: func() int { return 80 }, env: func(string) (string, bool) { return "", false }}
	head, below, _ := strings.Cut(eventLineForTerminal(c, e, false), "\n")
	if len(head) > 80 || len([]rune(below)) > 80 || !strings.Contains(head, "rollout.web.rolledback") || !strings.Contains(below, "http.sever") {
		t.Errorf("on a terminal:\n%s\n%s", head, below)
	}
	if got := eventLineForTerminal(c, e, true); !strings.Contains(got, reason) {
		t.Errorf("-o wide: %s", got)
	}
	c.outIsTerminal = false
	if got := eventLineForTerminal(c, e, false); !strings.Contains(got, reason) {
		t.Errorf("in a pipe: %s", got)
	}
}
