package repository_test

import (
	"strings"
	"testing"
)

// TestManualAndChangelogStayShort counts words as wc -w does.
func TestManualAndChangelogStayShort(t *testing.T) {
	const manualLimit, changelogLimit = 115_000, 3_000
	manual := 0
	for _, page := range pages(t) {
		if strings.HasPrefix(page, "docs/") && !strings.HasPrefix(page, "docs/internals/") {
			manual += len(strings.Fields(text(t, page)))
		}
	}
	if manual > manualLimit {
		t.Errorf("the manual has %d words, and may have %d; remove what is outdated or said twice", manual, manualLimit)
	}
	if n := len(strings.Fields(text(t, "CHANGELOG.md"))); n > changelogLimit {
		t.Errorf("CHANGELOG.md has %d words, and may have %d; keep only upgrade steps and a line for each feature", n, changelogLimit)
	}
}
