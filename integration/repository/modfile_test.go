package repository_test

import (
	"regexp"
	"testing"
)

// TestGoInstallAcceptsTheModule checks that go install PACKAGE@VERSION accepts this module. It refuses a
// go.mod with replace or exclude directives.
func TestGoInstallAcceptsTheModule(t *testing.T) {
	if line := regexp.MustCompile(`(?m)^(replace|exclude)\b.*`).FindString(text(t, "go.mod")); line != "" {
		t.Errorf("go.mod: %s: go install would refuse the module", line)
	}
}
