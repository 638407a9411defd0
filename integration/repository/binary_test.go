package repository_test

import (
	"bytes"
	"os"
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
