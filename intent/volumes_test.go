package intent

import (
	"reflect"
	"strings"
	"testing"
)

func withVolumes(volumes map[string]Volume) App {
	a := web()
	a.Volumes = volumes
	return a
}

func TestInvalidVolumesAreRefused(t *testing.T) {
	many := map[string]Volume{}
	for i := range MaxVolumes + 1 {
		many["v"+strings.Repeat("x", i)] = Volume{Path: "/" + strings.Repeat("x", i+1)}
	}
	for _, c := range []struct {
		volumes map[string]Volume
		path    string
		why     string
	}{
		{map[string]Volume{"Data": {}}, "volumes.Data", "not a name"},
		{map[string]Volume{"data": {OnLoss: "empt"}}, "volumes.data.on_loss", `did you mean "empty"?`},
		{map[string]Volume{"data": {Path: "var/lib"}}, "volumes.data.path", "not an absolute path"},
		{map[string]Volume{"data": {Path: "$STATE_DIR"}}, "volumes.data.path", "leave path out"},
		{map[string]Volume{"data": {Path: "/srv/${copy.n}"}}, "volumes.data.path", "placeholders stand in"},
		{map[string]Volume{"data": {Path: "/srv/a\nb"}}, "volumes.data.path", "control character"},
		{map[string]Volume{"data": {Path: "/srv/.."}}, "volumes.data.path", "cannot take the place of /"},
		{map[string]Volume{"data": {Path: "/proc/1"}}, "volumes.data.path", "belongs to the kernel"},
		{map[string]Volume{"a": {}, "b": {}}, "volumes.b", "only one volume can be STATE_DIR"},
		{map[string]Volume{"a": {Path: "/srv"}, "b": {Path: "/srv/b"}}, "volumes.b.path", "lie in one another"},
		{map[string]Volume{"a": {Path: "/srv/a"}, "b": {Path: "/srv/a/"}}, "volumes.b.path", "lie in one another"},
		{map[string]Volume{"a": {Path: "/a", Owner: "1000"}}, "volumes.a.owner", "a volume of an image"},
		{many, "volumes", "17 volumes"},
	} {
		problems := problemsOf(t, withVolumes(c.volumes).Validate())
		if len(problems) != 1 || problems[0].Path != c.path || !strings.Contains(problems[0].Why, c.why) {
			t.Errorf("%v: got %q, want one at %s with %q", c.volumes, problems, c.path, c.why)
		}
	}
	a := withVolumes(map[string]Volume{"data": {}})
	a.Update.Strategy = StrategyBlueGreen
	if problems := problemsOf(t, a.Validate()); len(problems) != 1 || problems[0].Path != "update.strategy" {
		t.Errorf("blue-green with a volume: %q", problems)
	}
	a = withVolumes(map[string]Volume{"data": {}, "a": {Path: "/srv/a/"}, "ab": {Path: "/srv/ab", OnLoss: OnLossEmpty}})
	if err := a.Validate(); err != nil {
		t.Error(err)
	}
	want := map[string]Volume{"data": {OnLoss: OnLossWait}, "a": {Path: "/srv/a", OnLoss: OnLossWait}, "ab": {Path: "/srv/ab", OnLoss: OnLossEmpty}}
	if got := a.WithDefaults().Volumes; !reflect.DeepEqual(got, want) || a.Volumes["a"].OnLoss != "" {
		t.Errorf("with defaults %v, written %v", got, a.Volumes)
	}
}

// Neither a volume without a path nor the policy for its data affects the process.
func TestVersionDependsOnVolumePaths(t *testing.T) {
	base := web().Version()
	mounted := withVolumes(map[string]Volume{"data": {Path: "/srv"}}).Version()
	for _, c := range []struct {
		volumes map[string]Volume
		want    string
	}{
		{map[string]Volume{}, base},
		{map[string]Volume{"data": {}}, base},
		{map[string]Volume{"data": {OnLoss: OnLossEmpty}}, base},
		{map[string]Volume{"data": {Path: "/srv/", OnLoss: OnLossEmpty}}, mounted},
	} {
		if got := withVolumes(c.volumes).Version(); got != c.want {
			t.Errorf("%v: version %s, want %s", c.volumes, got, c.want)
		}
	}
	if mounted == base {
		t.Error("a path leaves the version")
	}
}

func TestWhichAppsMayStartWithEmptyData(t *testing.T) {
	for _, c := range []struct {
		volumes map[string]Volume
		want    bool
	}{
		{nil, false},
		{map[string]Volume{"a": {OnLoss: OnLossEmpty}}, true},
		{map[string]Volume{"a": {OnLoss: OnLossEmpty}, "b": {Path: "/b", OnLoss: OnLossWait}}, false},
	} {
		if got := withVolumes(c.volumes).BeginsEmpty(); got != c.want {
			t.Errorf("%v: %v", c.volumes, got)
		}
	}
}
