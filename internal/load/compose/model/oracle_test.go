package model_test

import (
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/types"
	gocmp "github.com/google/go-cmp/cmp"

	"github.com/ganglion-mesh/ganglion/internal/load/compose/model"
	"github.com/ganglion-mesh/ganglion/internal/testkit/composetest"
)

var projectsDir = flag.String("projects", "", "a directory of Compose projects to compare with compose-go")

func TestReadsADirectoryOfProjectsAsComposeGoDoes(t *testing.T) {
	dirs, _ := filepath.Glob(filepath.Join(cmp.Or(*projectsDir, "../../../../integration/standin/testdata"), "*"))
	for _, dir := range dirs {
		if info, err := os.Stat(dir); err != nil || !info.IsDir() {
			continue
		}
		t.Run(filepath.Base(dir), func(t *testing.T) {
			dir, _ := filepath.Abs(dir)
			if err := compare(t, dir, nil); err != nil {
				t.Logf("both refuse it: %v", err)
			}
		})
	}
}

type failer interface {
	Helper()
	Fatalf(format string, args ...any)
}

// compare fails unless Load and compose-go read the same project from dir, or both refuse it. It
// returns the refusal of Load.
func compare(t failer, dir string, env map[string]string) error {
	t.Helper()
	want, refused := composetest.Load(dir, env)
	p, err := model.Load(model.Input{
		Dir:       dir,
		ReadFile:  func(name string) ([]byte, error) { return os.ReadFile(absolute(dir, name)) },
		LookupEnv: func(name string) (string, bool) { value, ok := env[name]; return value, ok },
	})
	switch {
	case refused != nil && (err != nil || len(p.Unknown) > 0):
		return cmp.Or(err, refused)
	case refused != nil:
		t.Fatalf("only compose-go refuses the project: %v", refused)
	case err != nil:
		t.Fatalf("only Load refuses the project: %v", err)
	case len(p.Unknown) > 0:
		t.Fatalf("compose-go knows the keys %+v", p.Unknown)
	}
	got := &types.Project{Name: p.Name}
	if err := loader.Transform(plain(p.Root, dir, ""), got); err != nil {
		t.Fatalf("the tree does not fit the types of compose-go: %v", err)
	}
	var inactive []string
	for _, s := range p.Inactive {
		inactive = append(inactive, s.Key)
	}
	if slices.Sort(inactive); !slices.Equal(inactive, slices.Sorted(maps.Keys(want.DisabledServices))) {
		t.Fatalf("inactive: %v, want %v", inactive, want.DisabledServiceNames())
	}
	if diff := gocmp.Diff(normal(t, want), normal(t, got)); diff != "" {
		t.Fatalf("-compose-go +Load:\n%s", diff)
	}
	return nil
}

func absolute(dir, name string) string {
	if rest, ok := strings.CutPrefix(name, "~"); ok {
		home, _ := os.UserHomeDir()
		return filepath.Join(home, rest)
	}
	if filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(dir, name)
}

// plain converts a tree to the maps and slices of compose-go, with absolute paths.
func plain(n *model.Node, dir, parent string) any {
	number, notNumber := strconv.ParseInt(n.Text, 0, 64)
	switch isPath := slices.Contains([]string{"source", "context", "file", "device"}, n.Key) || parent == "additional_contexts"; {
	case n.Null:
		return nil
	case n.Scalar && isPath && parent != "environment" && n.Text != "" && strings.ContainsAny(n.Text[:1], ".~"):
		return absolute(dir, n.Text)
	case notNumber == nil && slices.Contains(strings.Fields("ulimits/ ports healthcheck tmpfs update_config rollback_config restart_policy placement networks/"),
		parent) && n.Key != "published":
		return int(number)
	case n.Scalar && n.Key == "external":
		return n.True()
	case n.Scalar:
		return n.Text
	case len(n.Items) > 0 || n.Empty() && slices.Contains([]string{"command", "entrypoint", "test"}, n.Key):
		items := []any{}
		for _, item := range n.Items {
			keyed := *item
			keyed.Key = n.Key
			items = append(items, plain(&keyed, dir, n.Key))
		}
		return items
	case n.Empty() && n.Key != "bind" && parent != "networks":
		return nil
	}
	entries, key := map[string]any{}, n.Key
	if parent == "ulimits" || parent == "networks" {
		key = parent + "/"
	}
	for _, e := range n.Entries {
		if parent != "services" || !slices.Contains([]string{"develop", "x-develop"}, e.Key) {
			entries[e.Key] = plain(e, dir, key)
		}
	}
	return entries
}

// normal returns a project as JSON values, without the differences that Project documents.
func normal(t failer, p *types.Project) any {
	contents := map[string]string{}
	for name, secret := range p.Secrets {
		contents["secret "+name] = secret.Content
	}
	for name, config := range p.Configs {
		contents["config "+name] = config.Content
	}
	for name, s := range p.Services {
		s.Develop, s.LabelFiles = nil, nil
		maps.DeleteFunc(s.DependsOn, func(name string, _ types.ServiceDependency) bool { _, active := p.Services[name]; return !active })
		for _, u := range s.Ulimits {
			if u.Single != 0 {
				u.Soft, u.Hard, u.Single = u.Single, u.Single, 0
			}
		}
		for i, secret := range s.Secrets {
			if !filepath.IsAbs(secret.Target) {
				s.Secrets[i].Target = "/run/secrets/" + secret.Target
			}
		}
		for i, config := range s.Configs {
			s.Configs[i].Target = filepath.Join("/", cmp.Or(config.Target, config.Source))
		}
		for i, v := range s.Volumes {
			if v.Volume != nil && !v.Volume.NoCopy && v.Volume.Subpath == "" && len(v.Volume.Labels) == 0 {
				s.Volumes[i].Volume = nil
			}
		}
		for name, network := range s.Networks {
			if network == nil {
				s.Networks[name] = &types.ServiceNetworkConfig{}
			}
		}
		// compose-go sorts the ports of a range as texts.
		slices.SortFunc(s.Ports, func(a, b types.ServicePortConfig) int { return strings.Compare(fmt.Sprint(a), fmt.Sprint(b)) })
		p.Services[name] = s
	}
	text, err := json.Marshal([]any{p.Name, p.Services, p.Networks, p.Volumes, p.Secrets, p.Configs, contents})
	var values any
	if err != nil || json.Unmarshal(text, &values) != nil {
		t.Fatalf("print the project: %v", err)
	}
	return values
}
