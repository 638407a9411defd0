package mesh

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestWarningsAreConcatenatedWithoutDuplicatesAndBounded(t *testing.T) {
	if got := JoinWarnings([]string{"a", "", "b", "a"}); got != "a; b" {
		t.Errorf("joined: %q", got)
	}
	many := slices.Repeat([]string{strings.Repeat("ü", 1000)}, 3)
	for i := range 100 {
		many = append(many, fmt.Sprint("note ", i))
	}
	if got := JoinWarnings(many); len(got) > 1000 || strings.Count(got, ";") != maxWarnings-1 {
		t.Errorf("%d bytes, %d notes: a host can fill the table of hosts", len(got), strings.Count(got, ";")+1)
	}
}
