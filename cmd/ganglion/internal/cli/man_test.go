package cli

import (
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra/doc"
)

var manDir = flag.String("man", "", "directory for the man pages, which packages hold")

// TestManPages writes a man page for each command. The generator is in a test so
// that it is not in the binary.
func TestManPages(t *testing.T) {
	dir := *manDir
	if dir == "" {
		dir = t.TempDir()
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	root := rootCommand(&cli{})
	root.DisableAutoGenTag = true
	// The date comes from SOURCE_DATE_EPOCH where the build sets it.
	if err := doc.GenManTree(root, &doc.GenManHeader{Title: "GANGLION", Section: "1", Source: "ganglion", Manual: "ganglion"}, dir); err != nil {
		t.Fatal(err)
	}
	for _, cmd := range root.Commands() {
		if !cmd.IsAvailableCommand() || cmd.IsAdditionalHelpTopicCommand() {
			continue
		}
		page, err := os.ReadFile(filepath.Join(dir, "ganglion-"+cmd.Name()+".1"))
		if err != nil || !strings.Contains(string(page), cmd.Short[:10]) {
			t.Errorf("man page of %s: %d bytes, %v", cmd.Name(), len(page), err)
		}
	}
}
