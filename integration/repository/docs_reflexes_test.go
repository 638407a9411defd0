package repository_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestDocsRehearsals runs the console examples of the page on reflexes against the rules at
// its top, and compares their output.
func TestDocsRehearsals(t *testing.T) {
	const page = "docs/reflexes.md"
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "rules.hcl"), []byte(fenced(t, page, "hcl")[0].body), 0o600); err != nil {
		t.Fatal(err)
	}
	bin, found := build(t), 0
	for _, f := range fenced(t, page, "console") {
		command, want, _ := strings.Cut(f.body, "\n")
		args, ok := strings.CutPrefix(command, "$ ganglion ")
		if !ok {
			t.Errorf("%s: %q is no command of ganglion", page, command)
			continue
		}
		found++
		cmd := exec.Command("sh", "-c", bin.path+" "+args)
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil || string(out) != want {
			t.Errorf("%s: %s\nprints (%v)\n%s\nand not\n%s", page, command, err, out, want)
		}
	}
	if found < 2 {
		t.Errorf("%s shows %d rehearsals", page, found)
	}
}

// TestDocsReasons checks that the page on limits quotes reasons as events give them.
func TestDocsReasons(t *testing.T) {
	source := text(t, "reflexes/reason.go")
	page := text(t, "docs/reflexes/limits.md")
	_, table, _ := strings.Cut(page, "| reason in the event |")
	table, _, _ = strings.Cut(table, "\n\n")
	lines := strings.Split(table, "\n")[2:]
	if len(lines) < 10 {
		t.Fatalf("reasons: %q", lines)
	}
	for _, line := range lines {
		if reason := strings.TrimSpace(strings.Split(line, "|")[1]); !strings.Contains(source, `"`+reason+`"`) {
			t.Errorf("no event gives the reason %q", reason)
		}
	}
}
