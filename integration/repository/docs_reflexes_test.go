package repository_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestDocumentedRuleReplaysGiveTheirOutput runs the rehearsals of the page on reflexes against its rules.hcl, and compares their output exactly.
func TestDocumentedRuleReplaysGiveTheirOutput(t *testing.T) {
	const page = "docs/reflexes/README.md"
	dir := t.TempDir()
	_, rules, _ := strings.Cut(text(t, page), "# rules.hcl\n")
	rules, _, _ = strings.Cut(rules, "```")
	if err := os.WriteFile(filepath.Join(dir, "rules.hcl"), []byte(rules), 0o600); err != nil {
		t.Fatal(err)
	}
	bin, found := build(t), 0
	for _, f := range fenced(t, page, "console") {
		command, want, _ := strings.Cut(f.body, "\n")
		args, ok := strings.CutPrefix(command, "$ ganglion ")
		if !ok || !strings.HasPrefix(args, "reflex test ") {
			continue // it needs a mesh: TestManualShowsRealOutput types it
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

// TestDocsQuoteEventReasonsExactly checks that the page on limits quotes reasons as events give them.
func TestDocsQuoteEventReasonsExactly(t *testing.T) {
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
