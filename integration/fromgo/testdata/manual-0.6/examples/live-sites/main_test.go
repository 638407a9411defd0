package main

import (
	"slices"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
)

func TestEachSiteHasOneApp(t *testing.T) {
	paris, rome := map[string]string{"site": "paris"}, map[string]string{"site": "rome"}
	out, err := intent.Eval(declare, intent.ViewData{Hosts: map[string]intent.HostData{
		"h1": {Labels: paris}, "h2": {Labels: paris}, "h3": {}, "h4": {Labels: rome, State: intent.HostLost},
	}})
	var names []string
	for _, app := range out.Apps {
		names = append(names, app.Name)
	}
	if want := []string{"till-paris", "till-rome"}; err != nil || !slices.Equal(names, want) {
		t.Errorf("apps %q, %v; want %q", names, err, want)
	}
}
