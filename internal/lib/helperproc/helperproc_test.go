//go:build linux

package helperproc

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestSocketPathsOfAnyLengthWork(t *testing.T) {
	for _, n := range []int{1, 200} {
		dir := filepath.Join(t.TempDir(), strings.Repeat("d", n))
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		for range 2 { // the second replaces the file of the first
			l, err := Listen(dir + "/s")
			if err != nil {
				t.Fatal(err)
			}
			conn, err := Dial(t.Context(), dir+"/s")
			if err != nil {
				t.Fatal(err)
			}
			conn.Close()
			l.Close()
		}
	}
}
