package client

import (
	"cmp"
	"strings"
	"testing"
)

func TestChooseAmongMeshesOfOneName(t *testing.T) {
	backups := map[rune]savedBackup{
		'-': {}, 'a': {meshID: "a"}, 'b': {meshID: "b"}, 'r': {meshID: "r", formerMeshes: []string{"a"}},
		'v': {meshID: "a", subject: "db/0"},
	}
	for _, c := range []struct{ what, list, wanted, own, want string }{
		{"an earlier release", "--", "", "", "--"},
		{"upgraded", "-a", "", "", "-a"},
		{"two meshes", "ab", "", "", `["main@a" "main@b"]; name one`},
		{"one is named", "-aba", "a", "", "-aa"},
		{"neither is named", "ab", "c", "", "has only backups of"},
		{"recovered before", "aar", "", "", "aar"},
		{"after a drill", "arar", "", "", `["main@a" "main@r"]`},
		{"only a volume was saved after a drill", "arv", "", "", `["main@a" "main@r"]`},
		{"the source of a drill is named", "ar", "a", "", "a"},
		{"an old host has come back", "ara", "r", "", "ar"},
		{"a second run", "abr", "", "r", "ar"},
	} {
		var list []savedBackup
		for _, r := range c.list {
			b := backups[r]
			b.id, b.mesh, b.subject = string(r), "main", cmp.Or(b.subject, "mesh")
			list = append(list, b)
		}
		chosen, err := chooseAmongSameNameMeshes(list, "main", c.wanted, c.own)
		got := ""
		for _, b := range chosen {
			got += b.id
		}
		if err == nil && got != c.want || err != nil && (!strings.Contains(c.want, " ") || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%s: %q, %v; want %s", c.what, got, err, c.want)
		}
	}
}
