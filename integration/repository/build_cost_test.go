package repository_test

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

// The compiler instantiates the methods of a generic type again in each package that can reach the
// type through its imports. A field of such a type in a widely used struct can so double the time of
// a build. That shows as archives far larger than their sources.
func TestCompiledGoPackagesAreNotFarLargerThanTheirSources(t *testing.T) {
	const allowance, bytesPerSourceByte = 4 << 20, 40
	build(t) // so that the list below compiles nothing

	const format = `{{if and .Module .Module.Main}}{{.Export}} {{.ImportPath}} {{join .GoFiles " "}}{{"\n"}}{{end}}`
	list := exec.Command("go", "list", "-trimpath", "-deps", "-export", "-f", format, "./cmd/ganglion")
	list.Env = append(os.Environ(), "CGO_ENABLED=0")
	out, err := list.Output()
	if err != nil {
		t.Fatal(err)
	}

	packages := 0
	for line := range strings.Lines(string(out)) {
		packages++
		fields := strings.Fields(line)
		archive, dir := size(t, fields[0]), strings.TrimPrefix(fields[1], module)
		var source int64
		for _, name := range fields[2:] {
			source += size(t, dir+"/"+name)
		}
		if limit := allowance + bytesPerSourceByte*source; archive > limit {
			t.Errorf("%s has %d kB of source and an archive of %d kB, the limit is %d kB; go tool nm -size %s shows the cause, and package radix a remedy",
				dir, source>>10, archive>>10, limit>>10, fields[0])
		}
	}
	if packages < 50 {
		t.Errorf("go list names only %d packages", packages)
	}
}

func size(t *testing.T, path string) int64 {
	t.Helper()
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	return info.Size()
}

// The Makefile gives all its targets the same flags. A go command in the README would have others,
// and so compile everything again.
func TestFirstCommandsOfTheReadmeShareOneBuildCache(t *testing.T) {
	readme, err := os.ReadFile("README.md")
	if err != nil {
		t.Fatal(err)
	}
	if command := regexp.MustCompile(`(?m)^    go (run|build|test) .*`).Find(readme); command != nil {
		t.Errorf("the README has the command %q; use a target of make", command)
	}
	for _, target := range []string{"demo", "test"} {
		if !strings.Contains(string(readme), "\n    make "+target+" ") {
			t.Errorf("the README lacks make %s", target)
		}
	}
}
