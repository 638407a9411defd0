package cli

import (
	"strings"
	"testing"
)

func TestTableFitsItsTerminal(t *testing.T) {
	tab := newTable("NAME", "WHEN", "ACT", "WHY")
	tab.addRow("a-name-that-stays-whole", "disk.free_ratio < 0.1 && host.cpu > 0.9", "restart, emit", "off")
	print := func(columns int) string {
		var out strings.Builder
		tab.write(&out, nil, columns)
		return "\n" + out.String()
	}
	want(t, "60 columns", print(60), `
NAME                     WHEN             ACT            WHY
a-name-that-stays-whole  disk.free_rati…  restart, emit  off
`)
	if got := print(20); !strings.Contains(got, "a-name-that-stays-whole  disk.free_r…  restart, em…") {
		t.Errorf("too narrow:%s", got)
	}
	whole := print(0)
	want(t, "room for all", print(200), whole)
	tab.noTruncate = true
	want(t, "-o wide", print(60), whole)
}
