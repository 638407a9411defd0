//go:build linux

package restictest

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// CookbookDump returns the dump block of docs/cookbook.md that has a word.
func CookbookDump(t testing.TB, word string) string {
	t.Helper()
	page, err := os.ReadFile(filepath.Join(tiertest.Root(t), "docs", "cookbook.md"))
	for _, block := range regexp.MustCompile(`(?ms)^dump \{.*?^\}`).FindAllString(string(page), -1) {
		if strings.Contains(block, word) {
			return block
		}
	}
	t.Fatalf("the cookbook has no dump with %s: %v", word, err)
	return ""
}
