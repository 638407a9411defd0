package compose

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
)

// stores returns each volume as APP:NAME@PATH, with what it shares.
func stores(r Result) string {
	var list []string
	for _, a := range r.Intents.Apps {
		for _, name := range slices.Sorted(maps.Keys(a.Volumes)) {
			v := a.Volumes[name]
			text := fmt.Sprintf("%s:%s@%s", a.Name, name, v.Path)
			if v.Shared {
				text += " shared"
			}
			if v.From != "" {
				text += " from " + strings.TrimSuffix(v.From+"/"+v.Subdir, "/")
			}
			list = append(list, text)
		}
		if len(a.Place.With) > 0 {
			list = append(list, fmt.Sprint(a.Name, " with ", a.Place.With))
		}
	}
	return strings.NewReplacer("up-", "up-", "p-", "").Replace(strings.Join(list, ", "))
}

func volumeProject(services string) string {
	return "{name: p, volumes: {up: , v2: }, services: {" + strings.ReplaceAll(services, ": [", ": {image: x, volumes: [") + "}}"
}

func TestVolumesSharedByServicesAreConverted(t *testing.T) {
	for services, want := range map[string]string{
		`a: ["up:/a:ro"]}, b: ["up:/b"]}`:                                                   "a:up@/a from b, b:up@/b shared",
		`a: ["up:/a"], scale: 2}`:                                                           "a:up@/a shared",
		`a: ["/a"], scale: 2}, b: ["/a"]}`:                                                  "a:a@/a, b:a@/a",
		`a: ["up:/a", "up:/b"]}`:                                                            "a:up@/a shared, a:up-2@/b from a:up",
		`a: ["./x/y:/a"]}, b: ["./x:/b"]}`:                                                  "a:y@/a from b:x/y, b:x@/b shared",
		`a: ["./x/y:/a"]}, b: ["./x/z:/b"]}`:                                                "a:y@/a, b:z@/b",
		`a: ["./html:/a:ro"]}, b: ["./html:/b"]}`:                                           "a:html@/a from b, b:html@/b shared",
		`a: ["./html:/a"]}, b: ["./html/db:/b"]}`:                                           "a:html@/a, b:db@/b",
		`a: ["up:/a"], deploy: {mode: replicated-job}}, b: ["up:/b"]}`:                      "a:up@/a from b, b:up@/b shared",
		`a: ["/srv/m:/a"]}, b: ["/srv/m/x:/b:ro"]}, c: ["/srv/n:/c:ro"]}`:                   "a:state@, b with [a]",
		"a: [\"/a\"]}, b: {image: x, volumes_from:\n[a]}":                                   "a:a@/a shared, b:a@/a from a",
		`a: ["up:/a"]}, b: [{type: volume, source: up, target: /b, volume: {subpath: s}}]}`: "a:up@/a shared, b:up-s@/b from a:up/s",
	} {
		if got := stores(must(t, volumeProject(services), Options{Direct: true})); got != want {
			t.Errorf("%s:\n got %s\nwant %s", services, got, want)
		}
	}
}

// TestVolumesKeepTheirDataWhenTheComposeFileIsEdited applies a project, and then an edited one.
func TestVolumesKeepTheirDataWhenTheComposeFileIsEdited(t *testing.T) {
	for _, tc := range []struct{ name, before, after, want string }{
		{"another order of services", `a: ["up:/a"]}, b: ["up:/b"]}`, `b: ["up:/b"]}, a: ["up:/a"]}`, "b:up@/b from a, a:up@/a shared"},
		{"another order of mounts", `a: ["./x/d:/x", "./y/d:/y"]}`, `a: ["./y/d:/y", "./x/d:/x"]}`, "a:d@/x, a:d-2@/y"},
		{"a new user", `b: ["up:/b"]}`, `a: ["up:/a"]}, b: ["up:/b"]}`, "a:up@/a from b, b:up@/b shared"},
		{"another path", `a: ["up:/a"]}, b: ["up:/b"]}`, `b: ["up:/b"]}, a: ["up:/new"]}`, "b:up@/b from a, a:up@/new shared"},
		{"swapped paths", `a: ["up:/a", "v2:/b"]}, b: ["up:/b"]}`, `a: ["up:/b", "v2:/a"]}, b: ["up:/b"]}`, "a:up@/b shared, a:v2@/a, b:up@/b from a"},
		{"a new name", `db: ["up:/a"]}`, `pg: ["up:/a"]}`, "db:up@/a"},
		{"the lender goes", `a: ["up:/a"]}, b: ["up:/b"]}`, `b: ["up:/b"]}`, "b:up@/b from a"},
		{"a mount of the parent", `a: ["./x/y:/a"]}`, `a: ["./x/y:/a"]}, b: ["./x:/b"]}`, "a:y@/a, b:x@/b"},
	} {
		before := must(t, volumeProject(tc.before), Options{Direct: true})
		if got := stores(must(t, volumeProject(tc.after), Options{Direct: true, Apps: deployed("p", before)})); got != tc.want {
			t.Errorf("%s:\n got %s\nwant %s", tc.name, got, tc.want)
		}
	}
}

func TestOnlyTheFirstApplyAsksWhetherToCopyBindMountData(t *testing.T) {
	src := volumeProject(`a: ["./pg:/a:ro"]}, b: ["./pg:/b"]}`)
	if _, err := convert(t, src, Options{Direct: true}); !strings.Contains(fmt.Sprint(err), "--accept ./pg") {
		t.Errorf("without a choice: %v", err)
	}
	first := must(t, src, Options{Direct: true, CopyData: true})
	if want := []LocalDataImport{{"p-b", "pg", "./pg"}}; !slices.Equal(first.Data, want) {
		t.Errorf("%v", first.Data)
	}
	if again := must(t, src, Options{Direct: true, Apps: deployed("p", first)}); len(again.Data)+len(again.Notes) > 0 {
		t.Errorf("the next apply: %v %v", again.Data, again.Notes)
	}
}
