package load

import (
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
)

// apps reads "NAME IMAGE WORD…; …". A word is VARIABLE=VALUE, +VOLUME, or >APP for after.
func apps(text string) (list []intent.App) {
	for one := range strings.SplitSeq(text, ";") {
		words := strings.Fields(one)
		a := intent.App{Name: words[0], Run: intent.Run{Image: words[1], Env: map[string]string{}}}
		for _, w := range words[2:] {
			switch name, value, _ := strings.Cut(w, "="); w[0] {
			case '+':
				a.Volumes = map[string]intent.Volume{w[1:]: {Path: "/data"}}
			case '>':
				a.After = append(a.After, w[1:])
			default:
				a.Run.Env[name] = value
			}
		}
		list = append(list, a)
	}
	return list
}

func TestAppsOfAnEarlierReleaseAreMatchedToTheirComposeProject(t *testing.T) {
	const db = "db postgres:17 WHO=shop +data"
	const shop = db + "; web reg:5000/shop:1 MODE=a >db"
	for _, c := range []struct {
		name, present, project string
		want                   projectMatch
	}{
		{"unchanged", shop, shop, sameProject},
		{"one service", db, db, sameProject},
		{"tags", shop, "db docker.io/library/postgres:18 WHO=shop +data; web reg:5000/shop@sha256:0 MODE=a", sameProject},
		{"a variable of an app without data", shop, db + "; web reg:5000/shop:2 MODE=b", sameProject},
		{"a variable more", db, db + " TZ=UTC", sameProject},
		{"one of several variables", "db pg A=1 B=1 +data; web shop", "db pg A=1 B=2 +data; web shop", sameProject},
		{"a service more", shop, shop + "; cache redis", sameProject},
		{"a second service", db, db + "; web shop", sameProject},
		{"a service less", shop + "; cache redis", shop, sameProject},
		{"only the database is left", shop, db, sameProject},
		{"beside another project", shop + "; blog ghost; mail postfix", shop + "; cache redis", sameProject},

		{"the same database with another environment", db, "db postgres:17 WHO=wiki +data", undecided},
		{"and nothing else to tell by", "db pg A=1 B=1 +data", "db pg A=1 B=2 +data", undecided},
		{"and the same web", shop, "db postgres:17 WHO=wiki +data; web reg:5000/shop:1 MODE=a", undecided},
		{"another volume name", db, "db postgres:17 WHO=shop +wiki", undecided},
		{"two sites of one program", "db pg A=1 B=1 PG_PASSWORD=a +data; web wp", "db pg A=1 B=1 PG_PASSWORD=b +data; web wp", undecided},
		{"an equal database of another program", shop, db + "; wiki wikijs >db", undecided},
		{"without depends_on", db + "; web shop", db + "; wiki wikijs", undecided},
		{"an equal database, another web", shop, db + "; web wikijs", undecided},
		{"a project that has grown", db, db + "; web shop; worker shop", undecided},
		{"one service without data", "web site WHO=shop", "web site WHO=wiki", undecided},

		{"no common name", shop, "blog ghost", otherProject},
		{"another image", db, "db mariadb WHO=shop +data", otherProject},
		{"another web and environment", shop, "db postgres:17 WHO=wiki +data; web wikijs", otherProject},
		{"another program around db", shop, "db postgres:17 WHO=wiki +data; wiki wikijs >db", otherProject},
		{"only a cache in common", shop + "; redis redis", "redis redis; server immich; ml immich-ml; database pg", otherProject},
	} {
		if got := matchProject(apps(c.project), apps(c.present)); got != c.want {
			t.Errorf("%s: %d, want %d", c.name, got, c.want)
		}
	}
	if plain := []intent.App{{Name: "db"}}; matchProject(apps(db), plain) != otherProject {
		t.Error("an app without an image belongs to a project")
	}
}

// A mesh with a voter of an earlier release runs only the earlier form, which must not take the
// apps of another project.
func TestOlderMeshGetsTheLegacyProjectForm(t *testing.T) {
	shop, wiki := apps("db postgres +data"), apps("db mariadb +data")
	if p, err := planForPossibleLegacyApps("shop", "", shop, map[string][]intent.App{"": shop}, true); err != nil || !p.legacy || len(p.adopted) != 1 {
		t.Errorf("the same project: %+v, %v", p, err)
	}
	if p, err := planForPossibleLegacyApps("wiki", "", wiki, map[string][]intent.App{"": shop}, true); err == nil || !strings.Contains(err.Error(), "upgrade") {
		t.Errorf("another project: %+v, %v", p, err)
	}
	if p, err := planForPossibleLegacyApps("wiki", "", wiki, nil, true); err != nil || !p.legacy || p.note == "" {
		t.Errorf("a new project: %+v, %v", p, err)
	}
}
