package expr

import (
	"slices"
	"strconv"
	"strings"
	"testing"
	"unicode/utf8"
)

func TestPlacementCanReadLabelsOfAnyName(t *testing.T) {
	host := map[string]string{"disk-type": "ssd", "namespace": "a", "k8s.io/zone": "b", "labels": "c", "int": "4"}
	for src, want := range map[string]bool{
		`labels['disk-type'] == 'ssd'`:                     true,
		`labels["namespace"] != 'a'`:                       false,
		`labels['k8s.io/zone'] in ['b'] && labels == 'c'`:  true,
		`int(labels['int']) < 5 && labels['absent'] == ''`: true,
	} {
		p, err := CompilePlacement(src)
		if err != nil {
			t.Errorf("%s: %v", src, err)
			continue
		}
		if got, err := p.Matches(host); err != nil || got != want {
			t.Errorf("%s: %v, %v", src, got, err)
		}
	}
	if p, err := CompilePlacement("zone == labels['zone']"); err != nil || !slices.Equal(p.Labels(), []string{"zone"}) {
		t.Errorf("%v, %v", p, err)
	}
	for src, hint := range map[string]string{
		"disk-type == 'ssd'": "labels['disk-type']", "disk.kind == 'ssd'": "labels['disk-type']", "namespace == 'a'": "labels['namespace']",
	} {
		if _, err := CompilePlacement(src); err == nil || !strings.Contains(err.Error(), hint) {
			t.Errorf("%s: %v", src, err)
		}
	}
}

// FuzzLabelName: a label of any name can be read.
func FuzzLabelName(f *testing.F) {
	f.Add("disk-type")
	f.Add(".a..b")
	f.Fuzz(func(t *testing.T, name string) {
		if !utf8.ValidString(name) || len(name) > 100 {
			return
		}
		p, err := CompilePlacement("labels[" + strconv.Quote(name) + "] == 'x'")
		if err != nil {
			t.Fatal(err)
		}
		if ok, err := p.Matches(map[string]string{name: "x"}); !ok {
			t.Errorf("%q does not match: %v", name, err)
		}
	})
}
