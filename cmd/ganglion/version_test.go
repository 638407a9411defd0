package main

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

func TestVersionStringOfEachKindOfBuildContainsTheRelease(t *testing.T) {
	for module, want := range map[string]string{
		"":                                   release + "-dev",
		"(devel)":                            release + "-dev",
		"v0.0.0-20270101094444-27c567b6abcd": release + "-20270101094444-27c567b6abcd",
		"v0.6.1":                             "v0.6.1",
	} {
		if got := versionOfModule(module); got != want {
			t.Errorf("module version %q: got %s, want %s", module, got, want)
		}
	}

	out, err := exec.Command("../../packaging/version.sh").Output()
	want := regexp.MustCompile(`^` + regexp.QuoteMeta(release) + `(-\d+-g[0-9a-f]+(-dirty)?)?\n$`)
	if err != nil || !want.Match(out) {
		t.Errorf("make builds the version %q (%v), want %s", out, err, want)
	}
}

func TestChangelogAndReferenceNameTheRelease(t *testing.T) {
	number := strings.TrimSuffix(strings.TrimPrefix(release, "v"), ".0")
	for path, want := range map[string]string{
		"../../CHANGELOG.md":  "\n## " + number + "\n",
		"../../docs/files.md": "\n| release " + number + " |",
	} {
		if text, err := os.ReadFile(path); err != nil || !strings.Contains(string(text), want) {
			t.Errorf("%s lacks %q (%v)", path, want, err)
		}
	}
}
