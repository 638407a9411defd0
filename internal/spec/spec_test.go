package spec

import (
	"reflect"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
)

// The source is part of the version also where the volume is STATE_DIR.
func TestWithVolumesOfTakesTheStateDirSourceFromTheOtherVersion(t *testing.T) {
	with := func(source string) intent.App {
		return intent.App{Volumes: map[string]intent.Volume{"state": {Source: source}}}
	}
	if got := WithVolumesOf(with("new"), with("old")).Volumes["state"].Source; got != "old" {
		t.Errorf("source %q", got)
	}
}

func TestWithVolumesOfTakesOnlyVolumesWithAPathFromTheOtherVersion(t *testing.T) {
	now := intent.App{Volumes: map[string]intent.Volume{"state": {OnLoss: intent.OnLossEmpty}, "new": {Path: "/new"}}}
	made := intent.App{Volumes: map[string]intent.Volume{"old": {Path: "/old"}, "other": {}}}
	want := map[string]intent.Volume{"state": {OnLoss: intent.OnLossEmpty}, "old": {Path: "/old"}}
	if got := WithVolumesOf(now, made).Volumes; !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	if got := WithVolumesOf(intent.App{}, intent.App{}).Volumes; got != nil {
		t.Errorf("an app without volumes gets %v", got)
	}
}

func TestWhichContainerUsersCountAsRoot(t *testing.T) {
	for user, root := range map[string]bool{"": true, "root": true, "0": true, "00:5": true, "root:www": true, "10": false, "www:root": false} {
		if got := RootField(intent.Run{Image: "web", User: user}) != ""; got != root {
			t.Errorf("user %q: root is %v", user, got)
		}
	}
}

func TestStopDelayDefaultsToOneSecond(t *testing.T) {
	app := intent.App{Name: "db", Ports: map[string]intent.Port{"pg": {}}}
	if got := StopDelay(app.WithDefaults()); got != intent.Second {
		t.Errorf("the delay is %v", got)
	}
}
