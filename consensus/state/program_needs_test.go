package state

import (
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
)

func TestHostNeedNotProvideProgramsFromAPackageImageOrVolume(t *testing.T) {
	volumes := map[string]intent.Volume{"data": {Path: "/srv/shop/data"}, "state": {}}
	for name, c := range map[string]struct {
		run  intent.Run
		want Needs
	}{
		"all":             {intent.Run{Command: []string{"/opt/x"}, User: "shop", Dir: "/opt"}, Needs{User: "shop", Program: "/opt/x", Dir: "/opt"}},
		"own PATH":        {intent.Run{Command: []string{"x"}, Env: map[string]string{"PATH": "/opt/bin"}}, Needs{Program: "x", Path: "/opt/bin"}},
		"PATH in volume":  {intent.Run{Command: []string{"x"}, Env: map[string]string{"PATH": "/srv/shop/data/bin:/bin"}}, Needs{}},
		"in a volume":     {intent.Run{Command: []string{"/srv/shop/data/x"}, Dir: "/srv/shop"}, Needs{}},
		"in a package":    {intent.Run{Command: []string{"./x"}, Dir: "sub", Artifact: "."}, Needs{}},
		"placeholder":     {intent.Run{Command: []string{"${files.dir}/x"}}, Needs{}},
		"after before":    {intent.Run{Command: []string{"/opt/x"}, Before: []string{"/bin/sh"}}, Needs{Program: "/opt/x"}},
		"in an image too": {intent.Run{Image: "shop", Command: []string{"/x"}, User: "shop"}, Needs{}},
	} {
		if got := NeedsOf(intent.App{Run: c.run, Volumes: volumes}); got != c.want {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
}
