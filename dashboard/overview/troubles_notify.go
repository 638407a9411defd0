package overview

import "github.com/ganglion-mesh/ganglion/agent/api"

// NotifyTroubles reports each webhook that does not take its messages.
func NotifyTroubles(m api.Mesh) (out []Trouble) {
	for _, n := range m.Notifies {
		if n.Failure != "" {
			out = append(out, Trouble{
				Level: Warning, Text: "Notify " + n.Name + " cannot send " + count(n.Unsent, "trouble", "troubles") + ".", Why: sentence(n.Failure),
				Advice: "Mend the cause. The leader tries again by itself. Send a test message:", Command: command("notify", "test", n.Name),
			})
		}
	}
	return out
}
