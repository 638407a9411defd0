package client

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
)

func TestAProgramForMacOSIsRefused(t *testing.T) {
	for head, refused := range map[string]bool{
		"\xcf\xfa\xed\xfe\x0c\x00\x00\x01": true,
		"\xca\xfe\xba\xbe\x00\x00\x00\x02": true,  // for two architectures
		"\xca\xfe\xba\xbe\x00\x00\x00\x41": false, // a Java class
		"\x7fELF\x02\x01\x01\x00":          false,
	} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "serve"), []byte(head), 0o755); err != nil {
			t.Fatal(err)
		}
		in := intent.Intents{Apps: []intent.App{{Name: "web", Run: intent.Run{Artifact: dir, Command: []string{"./serve"}}}}}
		packed, err := New(Config{}).packLocalPackages(t.Context(), &in, "-")
		if err == nil {
			packed.close()
		}
		if (err != nil) != refused || refused && !strings.Contains(err.Error(), "build it for Linux") {
			t.Errorf("%q: %v", head, err)
		}
	}
}
