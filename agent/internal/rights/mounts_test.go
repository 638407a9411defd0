package rights

import (
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
)

func TestAppScopedOperatorCannotAddHostMounts(t *testing.T) {
	stored := state.App{Spec: intent.App{Mounts: map[string]intent.Mount{"/a": {Host: "/srv/own"}, "/b": {Host: "/srv/music", ReadOnly: true}}}}
	for m, want := range map[intent.Mount]bool{
		{Host: "/srv/own"}: false, {Host: "/srv/own", ReadOnly: true}: false, {Host: "/etc/localtime", ReadOnly: true}: false,
		{Host: "/srv/music"}: true, {Host: "/srv/own/link"}: true, {Host: "/srv", ReadOnly: true}: true,
	} {
		if _, got := findNewlyMountedPath(stored, intent.App{Mounts: map[string]intent.Mount{"/c": m}}); got != want {
			t.Errorf("%+v counts as new: %v", m, got)
		}
	}
}
