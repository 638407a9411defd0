package admit

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// Limits on how many troubles of reflex rules one host may report, and on the length of each reason. Host reports are
// untrusted input.
const (
	maxReflexTroubles  = 64
	maxReflexReasonLen = 300
)

// BoundReflexTroubles returns the most urgent of a host's troubles, with texts of bounded length.
func BoundReflexTroubles(all []api.ReflexTrouble) []api.ReflexTrouble {
	list := slices.SortedStableFunc(slices.Values(all), func(a, b api.ReflexTrouble) int {
		return cmp.Or(a.Severity.Compare(b.Severity), a.State.Compare(b.State))
	})
	list = list[:min(len(list), maxReflexTroubles)]
	for i := range list {
		t := &list[i]
		t.Reflex, t.App, t.Target, t.Emit = clip.Text(t.Reflex), clip.Text(t.App), clip.Text(t.Target), clip.Text(t.Emit)
		t.State, t.Severity = reflexes.TroubleState(clip.Text(string(t.State))), intent.Severity(clip.Text(string(t.Severity)))
		t.Why = clip.To(t.Why, maxReflexReasonLen)
	}
	return list
}
