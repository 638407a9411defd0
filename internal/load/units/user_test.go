package units

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/lib/accounts"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

func lookupUserOfBox(name string) (accounts.User, error) {
	switch name {
	case "shop", "static":
		return accounts.User{Name: name, Home: "/home/" + name, UID: 900, GID: 900, Groups: []uint32{900, 4}}, nil
	case "running":
		return accounts.User{Name: name, Home: "/", UID: 61500, GID: 61500}, nil
	case "silent":
		return accounts.User{}, accounts.ErrNoAnswer
	}
	return accounts.User{}, accounts.ErrNotFound
}

func lookupGroupOfBox(name string) (uint32, bool) {
	gid, ok := map[string]uint32{"shop": 900, "900": 900, "adm": 4, "www-data": 33, "running": 61500}[name]
	return gid, ok
}

func TestDynamicUserThatExistsIsTheUserOfTheApp(t *testing.T) {
	for _, c := range []struct{ unit, line, user, note string }{
		{"web", "User=shop", "shop", ""},
		{"static", "", "static", ""},
		{"static@a", "", "static", ""},
		{"web", "", "", ""},
		{"web", "User=other", "", ""},
		{"web", "User=running", "", ""},
		{"elsewhere", "User=other", "", "User=other: this machine does not find"},
	} {
		r := convert(t, "/tmp/"+c.unit+".service", "[Service]\nDynamicUser=yes\nExecStart=/bin/x\n"+c.line, box())
		if notes := fmt.Sprint(r.Notes); r.Apps[0].Run.User != c.user || !strings.Contains(notes, c.note) || c.note == "" && strings.Contains(notes, "User=") {
			t.Errorf("%+v: user %q, %s", c, r.Apps[0].Run.User, notes)
		}
	}
}

func TestLostGroupsAndCapabilitiesAreNamed(t *testing.T) {
	m := box()
	m.FileCapabilities = func(name string) program.FileCapabilities {
		return map[string]program.FileCapabilities{"/bin/ping": {Permitted: 1 << 13, Required: true}}[name]
	}
	for lines, want := range map[string]string{
		"User=shop\nGroup=shop\nSupplementaryGroups=adm 900":                "",
		"User=shop\nGroup=adm":                                              "Group=adm: a copy has the groups of its user",
		"User=shop\nSupplementaryGroups=adm www-data":                       "add the user to these groups",
		"DynamicUser=yes\nGroup=running":                                    "",
		"DynamicUser=yes\nGroup=adm":                                        "Group=adm: a private user",
		"DynamicUser=yes\nSupplementaryGroups=adm":                          "SupplementaryGroups=adm: a private user",
		"AmbientCapabilities=CAP_NET_RAW":                                   "",
		"User=shop\nAmbientCapabilities=CAP_NET_BIND_SERVICE":               "SERVICE: the copy binds low ports only if",
		"User=shop\nAmbientCapabilities=CAP_NET_BIND_SERVICE CAP_NET_ADMIN": "the copy does not get CAP_NET_ADMIN;",
		"User=shop\nAmbientCapabilities=~CAP_NET_BIND_SERVICE":              "none of these",
		"User=shop\nExecStart=\nExecStart=/bin/ping a":                      "",
		"User=shop\nExecStartPre=/bin/ping a":                               "",
		"User=shop\nExecStartPre=-/bin/ping a":                              "ExecStartPre=-/bin/ping …: the program has the file capability CAP_NET_RAW",
		"DynamicUser=yes\nExecStart=\nExecStart=/bin/ping a":                "CAP_NET_RAW, which a private user cannot get; set run.user",
	} {
		notes := fmt.Sprint(convert(t, "/tmp/web.service", "[Service]\nExecStart=/bin/x\n"+lines, m).Notes)
		if !strings.Contains(notes, want) || (want == "") != (notes == "[]") {
			t.Errorf("%q: the notes are %s, want %q", lines, notes, want)
		}
	}
}

func TestUmbrellasAndUnknownUsersAreRefused(t *testing.T) {
	const umbrella, cluster = "Type=oneshot\nExecStart=/bin/true\nExecReload=/bin/true", "Type=forking\nExecStart=-/usr/bin/pg_ctlcluster %i start"
	for _, c := range []struct{ name, lines, want string }{
		{"postgresql.service", umbrella, "#debians-postgresql"},
		{"postgresql@.service", cluster, "#debians-postgresql"},
		{"postgresql@17-main.service", cluster, "#debians-postgresql"},
		{"tor.service", umbrella, "only groups other units"},
		{"a.service", "ExecStart=/bin/x\nExecStart=\nExecStart=-true", "only groups other units"},
		{"a.service", "DynamicUser=yes\nUser=silent\nExecStart=/bin/x", "no answer from the user directory"},
	} {
		if _, err := Convert([]File{{Path: c.name, Text: []byte("[Service]\n" + c.lines)}}, box(), false); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: %v", c, err)
		}
	}
	convertService(t, "Type=oneshot\nExecStartPre=/bin/x\nExecStart=/bin/true")
}
