// Package docstest keeps the generated parts of the manual current. The generators are tests, so
// they are not in the binary.
package docstest

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// Section checks that a page below docs/ has exactly text between the lines <!-- NAME --> and <!-- /NAME -->. With
// update, it writes text there instead.
func Section(t *testing.T, page, name, text string, update bool) {
	t.Helper()
	file := filepath.Join(tiertest.Root(t), "docs", page)
	old, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}

	begin, end := "<!-- "+name+" -->\n", "<!-- /"+name+" -->"
	head, rest, _ := strings.Cut(string(old), begin)
	_, tail, ok := strings.Cut(rest, end)
	if !ok {
		t.Fatalf("docs/%s lacks the marks %q and %q", page, begin, end)
	}

	want := head + begin + strings.TrimSpace(text) + "\n\n" + end + tail
	if want == string(old) {
		return
	}
	if !update {
		t.Fatalf("the %s in docs/%s are not current; run make docs", name, page)
	}
	if err := os.WriteFile(file, []byte(want), 0o644); err != nil {
		t.Fatal(err)
	}
}
