package intent

import (
	"slices"
	"strings"
	"testing"
)

func withFiles(files map[string]File) App {
	return App{Name: "web", Run: Run{Command: []string{"serve"}}, Files: files, Secrets: map[string]Secret{"pw": {}}}
}

func TestFilesAreValidated(t *testing.T) {
	for _, c := range []struct {
		key  string
		file File
		want string
	}{
		{"/etc/a.conf", File{}, ""},
		{"conf.d/a b.conf", File{Content: "${files.dir} ${secret.pw.value}\n", Mode: "640", Owner: "9:9", OnChange: OnChangeSignal}, ""},
		{"/srv/www/extra.html", File{Content: strings.Repeat("x", maxContent)}, ""},
		{"/a", File{Content: strings.Repeat("x", maxContent+1)}, "name that as source"},
		{"/a", File{Source: "a", Content: "a"}, "keep one"},
		{"/a", File{Source: "sha256:12"}, "64 hex digits"},
		{"/a", File{Source: "https://example.com/a"}, "download it"},
		{"/a", File{Content: "${secret.other.value}"}, "no such secret"},
		{"/a", File{Content: "${port.http}"}, "no such port"},
		{"/a", File{Content: "${files.dir}"}, "no file with a relative path"},
		{"/a", File{Mode: "4755"}, "octal mode"},
		{"/a", File{Owner: "www-data"}, "in numbers"},
		{"/a", File{Owner: "1:"}, "in numbers"},
		{"/a", File{OnChange: "reload"}, "want restart, signal or none"},
		{"", File{}, "cannot be the path"},
		{"/", File{}, "cannot be the path"},
		{"../a", File{}, "cannot be the path"},
		{"/etc//a/", File{}, `write "/etc/a"`},
		{"/proc/a", File{}, "kernel"},
		{"/data", File{}, "give the volume a source"},
		{"/etc/motd/a", File{}, "lies in the file"},
	} {
		app := withFiles(map[string]File{c.key: c.file, "/srv/www": {Source: "./www"}, "/etc/motd": {}})
		app.Volumes = map[string]Volume{"data": {Path: "/data", Source: "./data"}}
		err := Intents{Apps: []App{app}}.Validate()
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("file %q: %v; want %q", c.key, err, c.want)
		}
	}
}

func TestEquivalentFileSettingsKeepTheVersion(t *testing.T) {
	version := func(f File) string { return withFiles(map[string]File{"/a": f}).Version() }
	if version(File{Mode: "644", OnChange: OnChangeRestart}) != version(File{Mode: "0644"}) {
		t.Error("two spellings of one file are two versions")
	}
	if version(File{Content: "a"}) == version(File{Content: "b"}) {
		t.Error("two texts are one version")
	}
}

func TestWithSourcesPacksLocalSourcesOnly(t *testing.T) {
	packed := "sha256:" + strings.Repeat("a", 64)
	app := withFiles(map[string]File{"/a": {Source: "./a"}, "/b": {Source: packed}, "/c": {Content: "c"}})
	app.Volumes = map[string]Volume{"data": {Source: "./data"}}
	var asked []string
	got, err := app.WithSources(func(source string, _ bool) (string, error) {
		asked = append(asked, source)
		return packed, nil
	})
	if err != nil || !slices.Equal(asked, []string{"./a", "./data"}) || !slices.Equal(got.Sources(), []string{packed}) {
		t.Errorf("packed %q into %q: %v", asked, got.Sources(), err)
	}
	if problems := (Intents{Apps: []App{app, got}}).LocalArtifacts(); len(problems) != 2 {
		t.Errorf("want the two paths of the app that was not packed: %v", problems)
	}
}
