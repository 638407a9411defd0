package client

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
)

func TestDiffOfAppFilesShowsLinesUnlessPrivateOrBinary(t *testing.T) {
	var in intent.Intents
	for _, v := range []string{"1", "2"} {
		dir := t.TempDir()
		for name, text := range map[string]string{
			"a.conf": v + "\n", ".env": v, "mine": v, "key": v + " PRIVATE KEY", "logo": "\x00" + v, "large": strings.Repeat(v, 1<<20), "same": "", "only" + v: "",
		} {
			if file := writeFile(t, filepath.Join(dir, name), text); name != "mine" && os.Chmod(file, 0o644) != nil {
				t.Fatal(file)
			}
		}
		in.Apps = append(in.Apps, intent.App{Name: "web", Files: map[string]intent.File{"/srv": {Source: dir}}})
	}
	set, err := newFakeAgent().client().packLocalPackages(t.Context(), &in, "-")
	if err != nil {
		t.Fatal(err)
	}
	defer set.close()
	var got []string
	for _, p := range set.diffPackages(t.Context(), intent.Diff(intent.Intents{Apps: in.Apps[:1]}, intent.Intents{Apps: in.Apps[1:]})) {
		for _, f := range p.Files {
			got = append(got, strings.Join(slices.Concat([]string{f.Op, f.Path}, strings.Fields(f.Note), f.Lines), " "))
		}
	}
	want := []string{
		"change .env private", "change a.conf @@ -1 +1 @@ -1 +2", "change key private", "change large 1 MiB", "change logo binary",
		"change mine private", "remove only1", "add only2",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q\nwant %q", got, want)
	}
}

func TestInvalidLocalSourcePathIsRefusedWithItsFieldName(t *testing.T) {
	file := writeFile(t, filepath.Join(t.TempDir(), "a"), "")
	for want, app := range map[string]intent.App{
		"app.web.files./a.source: stat":                                {Files: map[string]intent.File{"/a": {Source: file + "-missing"}}},
		"app.web.volumes.data.source: " + file + " is not a directory": {Volumes: map[string]intent.Volume{"data": {Source: file}}},
	} {
		app.Name, app.Run.Command = "web", []string{"serve"}
		err := newFakeAgent().client().Validate(t.Context(), Declaration{Intents: intent.Intents{Apps: []intent.App{app}}})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v; want %q", err, want)
		}
	}
}
