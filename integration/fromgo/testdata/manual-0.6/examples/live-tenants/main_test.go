package main

import (
	"errors"
	"slices"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
)

func TestEachTenantHasOneSite(t *testing.T) {
	out, err := intent.Eval(declare, intent.ViewData{Senses: map[string][]intent.Sample{
		"tenants": {{Text: "eve ada"}, {Text: "ada bob"}}, // two hosts
	}})
	var names []string
	for _, app := range out.Apps {
		names = append(names, app.Name)
	}
	if want := []string{"site-ada", "site-bob", "site-eve"}; err != nil || !slices.Equal(names, want) {
		t.Errorf("apps %q, %v; want %q", names, err, want)
	}
}

// TestMissingTenantListIsAnErrorAndNotAnEmptyList: the leader removes nothing for an output that lacks a value.
func TestMissingTenantListIsAnErrorAndNotAnEmptyList(t *testing.T) {
	out, err := intent.Eval(declare, intent.ViewData{})
	if !errors.Is(err, intent.ErrMissing) || len(out.Senses) != 1 || len(out.Pins) != 1 {
		t.Errorf("%+v, %v; want the sense, the package and a missing value", out, err)
	}
}
