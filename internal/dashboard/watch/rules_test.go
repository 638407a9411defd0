package watch

import (
	"testing"
	"time"
)

func TestAQuietMeshIsNotAskedForRulesOrReleases(t *testing.T) {
	watching(t, 3, func(a *agent) {
		a.change(func() { a.apps[0].Set, a.apps[0].Release.Number, a.cursor = "shop", 1, 1 })
		_, asked := a.after(time.Minute)
		if asked["/v1/reflexes"]+asked["/v1/reflexes/hosts"]+asked["/v1/sets/shop/releases"]+asked["/v1/events"] > 0 {
			t.Errorf("in a quiet minute: %v", asked)
		}
		a.mu.Lock()
		defer a.mu.Unlock()
		if len(a.shown.Projects) != 1 {
			t.Errorf("the projects are %+v", a.shown.Projects)
		}
	})
}
