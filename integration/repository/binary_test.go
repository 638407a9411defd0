package repository_test

import (
	"bytes"
	"debug/buildinfo"
	"os"
	"strings"
	"testing"
)

// Templates call methods by name, so the linker keeps every exported method of a binary that
// executes one. That costs each agent several MB of resident memory.
func TestBinaryExecutesNoTemplates(t *testing.T) {
	binary, err := os.ReadFile(build(t).path)
	if err != nil {
		t.Fatal(err)
	}
	if bytes.Contains(binary, []byte("text/template.(*state).evalField")) {
		t.Error("text/template is linked; go build -ldflags=-dumpdep shows its caller")
	}
}

// compose-go compiles patterns and fills tables when a process starts, which each agent and launcher
// would pay for. It serves only as the oracle of tests.
func TestBinaryDoesNotLinkComposeGo(t *testing.T) {
	info, err := buildinfo.ReadFile(build(t).path)
	if err != nil {
		t.Fatal(err)
	}
	for _, dep := range info.Deps {
		if strings.HasPrefix(dep.Path, "github.com/compose-spec/") {
			t.Errorf("%s is linked; go mod why shows its importer", dep.Path)
		}
	}
}
