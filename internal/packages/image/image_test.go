package image

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

var someDigest = "sha256:" + strings.Repeat("a", 64)

// golden must never change: its digest is the version of an app, and signatures cover it.
var golden = `{"ganglion_image":1,"platforms":[{"arch":"amd64","id":"x","config":{"Entrypoint":["/e"],"Cmd":["a \u0026\u0026 \u003cä\u003e"],` +
	`"Env":["B=1","A=2"],"User":"u:g","WorkingDir":"/w","StopSignal":"SIGINT","ExposedPorts":{"443/tcp":{},"80/tcp":{}},"Volumes":{"/a":{},"/b":{}},` +
	`"Healthcheck":{"Test":["CMD","c"],"Interval":1000000000,"Timeout":2,"StartPeriod":3,"Retries":4}},` +
	`"layers":[{"digest":"` + someDigest + `","size":5}]},{"arch":"arm64","id":"y","config":{},"layers":null}]}`

func TestEncodingIsStable(t *testing.T) {
	amd := Platform{Arch: "amd64", ID: "x", Layers: []Layer{{someDigest, 5}}, Config: Config{
		Entrypoint: []string{"/e"}, Cmd: []string{"a && <ä>"}, Env: []string{"B=1", "A=2"}, User: "u:g", WorkingDir: "/w", StopSignal: "SIGINT",
		ExposedPorts: set("80/tcp", "443/tcp"), Volumes: set("/b", "/a"), Healthcheck: &Healthcheck{[]string{"CMD", "c"}, time.Second, 2, 3, 4},
	}}
	b, err := Image{Platforms: []Platform{{Arch: "arm64", ID: "y", Config: Config{Env: []string{}}}, amd}}.Encode()
	if err != nil || string(b) != golden {
		t.Fatalf("%s, %v", b, err)
	}
	im, err := Decode(b)
	if p, _ := im.For("amd64"); err != nil || !reflect.DeepEqual(p, amd) {
		t.Errorf("%+v, %v", p, err)
	}
	if _, ok := im.For("riscv64"); ok || !reflect.DeepEqual(im.Layers(), map[string][]string{"amd64": {someDigest}, "arm64": {}}) {
		t.Errorf("layers %v, riscv64 %v", im.Layers(), ok)
	}
}

// failsWith reports whether err has the text want. An empty text wants no error.
func failsWith(err error, want string) bool {
	return err == nil && want == "" || err != nil && want != "" && strings.Contains(err.Error(), want)
}

func TestDecodeRefusesInvalidImages(t *testing.T) {
	edit := func(from, to string) string { return strings.Replace(golden, from, to, 1) }
	layer := `{"digest":"` + someDigest + `"},`
	for _, c := range []struct{ text, want string }{
		{"", "not an image"},
		{"{}", "not an image"},
		{golden[:100], "not an image"},
		{edit(":1,", ":-1,"), "not an image"},
		{edit(":1,", ":2,"), "upgrade ganglion"},
		{`{"ganglion_image":2,"platforms":{"amd64":{}}}`, "upgrade ganglion"},
		{`{"ganglion_image":1}`, "architectures"},
		{edit("arm64", "amd64"), "each once"},
		{edit("arm64", "../x"), "architectures"},
		{edit("sha256:aa", "sha256:.."), "SHA-256"},
		{edit(`"layers":[`, `"layers":[`+strings.Repeat(layer, syntax.MaxLayers)), "at most 256 layers"},
		{golden + strings.Repeat(" ", MaxEncoded), "at most 1048576 bytes"},
	} {
		if _, err := Decode([]byte(c.text)); !failsWith(err, c.want) {
			t.Errorf("%.60s: %v, want %s", c.text, err, c.want)
		}
	}
}

func FuzzDecode(f *testing.F) {
	f.Add([]byte(golden))
	f.Fuzz(func(t *testing.T, b []byte) {
		im, err := Decode(b)
		if err != nil || len(b) > MaxEncoded/8 { // escapes make an encoding longer
			return
		}
		first, err := im.Encode()
		again, _ := Decode(first)
		if second, _ := again.Encode(); err != nil || !bytes.Equal(first, second) {
			t.Fatalf("%s, then %s: %v", first, second, err)
		}
	})
}

func TestCommandLineCombinesEntrypointAndCmd(t *testing.T) {
	type l = []string
	both := Config{Entrypoint: l{"e"}, Cmd: l{"c"}}
	for i, c := range []struct{ got, want l }{
		{both.Argv(nil, nil), l{"e", "c"}},
		{both.Argv(nil, l{"a"}), l{"e", "a"}},
		{both.Argv(l{"x"}, nil), l{"x"}},
		{both.Argv(l{"x"}, l{"a"}), l{"x", "a"}},
		{Config{}.Argv(nil, nil), nil},
		{Config{Entrypoint: l{""}, Cmd: l{"c"}}.Argv(nil, nil), l{"c"}},
		{Candidates("sh", "/bin::rel", "/w"), l{"/bin/sh", "/w/sh", "/w/rel/sh"}},
		{Candidates("./run", "/bin", "/w"), l{"/w/run"}},
		{Candidates("/run", "/bin", "/w"), l{"/run"}},
		{l{Config{}.Dir(""), Config{WorkingDir: "w/"}.Dir(""), Config{WorkingDir: "/w"}.Dir("/x")}, l{"/", "/w", "/x"}},
		{l{fmt.Sprint(Config{Env: l{"A=1", "A=b=c", "B=", "C", "=d"}}.Environ())}, l{"map[A:b=c B:]"}},
	} {
		if !slices.Equal(c.got, c.want) {
			t.Errorf("case %d: %q, want %q", i, c.got, c.want)
		}
	}
}

var accounts = Accounts{
	Passwd: "root:x:0:0:root:/root:/bin/sh\n\nbroken\ntoor:x:0:0::/:\nweb:x:33:34::/var/www:/bin/false\nweb:x:99:99::/:\nhomeless:x:7:7::\nbad:x:-1:1::/:\n",
	Group:  "root:x:0:\nwheel:x:10:root\nweb:x:34:web\nlog:x:4:webmaster,web\nother:x:5:webmaster\nshort:x:6",
}

func TestUserIsLookedUpInTheImagesAccounts(t *testing.T) {
	crlf := Accounts{strings.ReplaceAll(accounts.Passwd, "\n", "\r\n"), strings.ReplaceAll(accounts.Group, "\n", "\r\n")}
	for spec, want := range map[string]string{
		"": "{0 0 [0 10] root /root}", "root": "{0 0 [0 10] root /root}", "00": "{0 0 [0 10] root /root}", ":log": "{0 4 [4] root /root}",
		"web": "{33 34 [34 4] web /var/www}", "33": "{33 34 [34 4] web /var/www}", "web:": "{33 34 [34 4] web /var/www}",
		"web:short": "{33 6 [6] web /var/www}", "web:77": "{33 77 [77] web /var/www}",
		"homeless": "{7 7 [7] homeless /}", "1000": "{1000 0 [0]  /}", "1000:log": "{1000 4 [4]  /}",
		"nobody": `no user "nobody"`, "bad": "no user", "-1": "no user", "4294967295": "no user", "4294967296": "no user",
		"toor": "has the number 0", "web:none": `no group "none"`, "web:4294967295": "no group",
	} {
		for _, a := range []Accounts{accounts, crlf} {
			if u, err := a.Lookup(spec); (err != nil || fmt.Sprint(u) != want) && !failsWith(err, want) {
				t.Errorf("%q: %v, %v, want %s", spec, u, err, want)
			}
		}
	}
	if u, err := (Accounts{}).Lookup("root:root"); err != nil || fmt.Sprint(u) != "{0 0 [0]  /}" {
		t.Errorf("an image without accounts: %v, %v", u, err)
	}
}

// FuzzLookup checks that no image makes root of a user whom image_root=off lets through.
func FuzzLookup(f *testing.F) {
	for _, spec := range []string{"", "toor", "web:log", "33"} {
		f.Add(accounts.Passwd, accounts.Group, spec)
	}
	f.Fuzz(func(t *testing.T, passwd, group, spec string) {
		u, err := Accounts{passwd, group}.Lookup(spec)
		if err == nil && ((u.UID == 0) != syntax.IsRootUser(spec) || u.Groups[0] != u.GID || len(u.Groups) > maxGroups || u.Home == "") {
			t.Fatalf("%+v", u)
		}
	})
}

func TestCheckFindsWhetherAnAppCanStartFromItsImage(t *testing.T) {
	type l = []string
	tree := mustTree(t, "usr/bin/sh* bin->usr/bin sbin/init* app/run* app/text opt/sh/ etc/passwd=web:x:33:33::/:")
	run := func(r intent.Run) intent.App { return intent.App{Run: r} }
	volume := func(path string) intent.App { return intent.App{Volumes: map[string]intent.Volume{"v": {Path: path}}} }
	sh := Config{Cmd: l{"sh"}}
	for i, c := range []struct {
		app    intent.App
		config Config
		want   string
	}{
		{config: sh},
		{config: Config{Cmd: l{"./run"}, WorkingDir: "/app", User: "web"}},
		{config: Config{Cmd: l{"sh"}, Env: l{"PATH=/opt:/bin"}}},
		{config: Config{Cmd: l{"/sbin/init"}}},
		{run(intent.Run{User: "web", Dir: "/new"}), Config{Cmd: l{"sh"}, User: "none"}, ""},
		{run(intent.Run{Command: l{"run"}, Env: map[string]string{"PATH": "/app"}}), Config{Env: l{"PATH=/bin"}}, ""},
		{run(intent.Run{Command: l{"${state.dir}/run"}}), sh, ""},
		{volume("/data"), Config{Cmd: l{"/data/run"}}, ""},
		{volume("/data"), Config{Cmd: l{"/database/run"}}, `run.command: the image has no program "/database/run"`},
		{volume("/app/text"), sh, "volumes.v.path"},
		{want: "run.command: the image has neither"},
		{config: Config{Cmd: l{"sh"}, User: "none"}, want: "run.user"},
		{config: Config{Cmd: l{"run"}}, want: "in its PATH"},
		{config: Config{Cmd: l{"/app/text"}}, want: "not an executable file"},
		{run(intent.Run{Dir: "/app/text"}), sh, "run.dir"},
		{run(intent.Run{PID: intent.PIDHost, Command: l{"/sbin/init"}}), sh, "run.pid"},
		{intent.App{Checks: []intent.Check{{}, {Command: l{"curl"}}}}, sh, "checks[1].command"},
	} {
		if err := CheckAppCanStart(c.app, c.config, tree); !failsWith(err, c.want) {
			t.Errorf("case %d: %v, want %q", i, err, c.want)
		}
	}
}
