package repository_test

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// A commit that was rebased away may still be an object of this clone, so each must be an ancestor of HEAD.
func TestCommitsOfReleasesAndFormatsAreInTheHistory(t *testing.T) {
	tiertest.Heavy(t, "runs git")
	if shallow, _ := exec.Command("git", "rev-parse", "--is-shallow-repository").Output(); string(shallow) != "false\n" {
		t.Skip("needs the whole history of the repository")
	}
	page, err := os.ReadFile("docs/files.md")
	if err != nil {
		t.Fatal(err)
	}

	_, table, _ := strings.Cut(string(page), "\n## Releases and their commits\n")

	// The first two rows are the heading and its rule.
	rows := regexp.MustCompile(`(?m)^\|([^|]+)\|([^|]+)\|`).FindAllStringSubmatch(table, -1)
	if len(rows) < 10 {
		t.Fatalf("the table has only %d rows", len(rows))
	}
	for _, row := range rows[2:] {
		what, commit := strings.TrimSpace(row[1]), strings.TrimSpace(row[2])
		if strings.Contains(commit, "ganglion version") {
			continue // the present release
		}
		if err := tiertest.Run(".", "git", "merge-base", "--is-ancestor", commit, "HEAD"); err != nil {
			t.Errorf("docs/files.md gives %q for %s, which is not in the history: %v", commit, what, err)
		}
	}
}
