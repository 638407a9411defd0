package senses

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

var update = flag.Bool("update", false, "write the table of senses into DESIGN.md")

const page = "DESIGN.md"

// pageRows list the source, the requirements and the fallback of each sense.
var pageRows = map[string]struct{ from, needs, else_ string }{
	"pressure": {
		"/proc/pressure, each 40 ms while there is pressure; at rest, and while no rule reads it, each 500 ms",
		"a kernel with CONFIG_PSI; CAP_SYS_RESOURCE, to be woken by the kernel", "each 40 ms always, while a rule reads it",
	},
	"memory": {"/proc/meminfo, each 200 ms", "", ""},
	"cpu":    {"/proc/stat, each second", "", ""},
	"load":   {"/proc/loadavg, each 5 s", "", ""},
	"limits": {"/proc/sys/fs/file-nr, each 5 s", "", ""},
	"clocks": {"boot clock and wall clock, each 500 ms", "", ""},
	"usage": {
		"the copy's control group, of version 2 or 1, each second", "a group of the copy's own; root for app.files of other users' processes",
		"the first process alone, by /proc; for memory, the sum over the processes of a group that has no memory controller",
	},
	"copy-pressure": {"pressure files of the copy's control group, each second", "a group of version 2 of the copy's own, with or without controllers", "Unknown"},
	"oom": {
		"memory.events (version 2) by inotify, memory.oom_control (version 1) by eventfd",
		"a memory group of the copy's own", "the kernel's log, which takes root; of the host /proc/vmstat, each 5 s",
	},
	"links":       {"rtnetlink, as it changes; all is listed each minute", "", "where the kernel left out changes, all is listed and compared"},
	"link-errors": {"rtnetlink, each 2 s", "", ""},
	"units":       {"systemd's own socket (D-Bus), as it changes; all is listed each minute", "systemd as PID 1, and root", "Unknown"},
	"unit-usage":  {"the control group of each unit that a rule is about, each second; its limits from systemd", "systemd as PID 1, and root", "Unknown"},
	"disks":       {"statfs of local file systems and of paths that rules name, each 2 s", "", ""},
	"disk-busy":   {"/proc/diskstats, each 2 s", "a block device", "Unknown"},
	"command:NAME": {
		"a command of your own, each 1 s to 1 min, while a rule is about it; its first line",
		"systemd or cgroup v2, to end all that it leaves behind", "ends only its process group",
	},
	"events:NAME": {"NATS, over one connection for all such senses", "a NATS server that is reached", "Unknown; events in that time are missed"},
	"files:NAME": {
		"inotify on the directories of the files; their modification times each second, while a rule reads the age", "",
		"paths that cannot be watched are polled each 10 s; that misses writes to the files within a named directory",
	},
}

// sensesTable is the table of DESIGN.md.
func sensesTable(t *testing.T) string {
	t.Helper()
	senses, err := Standard(StandardConfig{Now: bootNow, Copies: NewMonitoredCopies()})
	if err != nil {
		t.Fatal(err)
	}
	senses = append(senses, must[*Command](t)(NewCommand(CommandConfig{Target: "x", Execute: says(""), Now: bootNow})), newFiles(t, "/x"), newEvents(t, nil))
	var b strings.Builder
	b.WriteString("\n| sense | variables | source | needs | without that |\n|---|---|---|---|---|\n")
	for _, s := range senses {
		name := strings.Replace(s.Name(), ":x", ":NAME", 1)
		row, ok := pageRows[name]
		if !ok {
			t.Errorf("the sense %s has no row in this test", name)
		}
		fmt.Fprintf(&b, "| %s | %s | %s | %s | %s |\n", name, families(s.Vars()), row.from, row.needs, row.else_)
	}
	if len(senses) != len(pageRows) {
		t.Errorf("%d senses, and %d rows in this test", len(senses), len(pageRows))
	}
	return b.String() + "\n"
}

// families formats variables. Those that differ only in their last word become one pattern
// if ids contains all of them.
func families(ids []reflexes.VarID) string {
	family := func(id reflexes.VarID) string { name := id.String(); return name[:strings.LastIndexByte(name, '.')] }
	var out []string
	for _, id := range ids {
		name := id.String()
		told, others := 0, 0
		for _, other := range reflexes.Vars() {
			switch {
			case family(other) != family(id), other.Info().Window > 0:
			case slices.Contains(ids, other):
				told++
			default:
				others++
			}
		}
		if told > 1 && others == 0 {
			name = family(id) + ".*"
		}
		if name = "`" + name + "`"; !slices.Contains(out, name) {
			out = append(out, name)
		}
	}
	return strings.Join(out, ", ")
}

// TestDocsListTheBuiltInSensesAsInTheCode compares the documentation with the senses.
func TestDocsListTheBuiltInSensesAsInTheCode(t *testing.T) {
	b, err := os.ReadFile(page)
	if err != nil {
		t.Skipf("needs the source beside it: %v", err)
	}
	const begin, end = "<!-- senses -->\n", "<!-- /senses -->"
	head, rest, ok1 := strings.Cut(string(b), begin)
	_, tail, ok2 := strings.Cut(rest, end)
	if !ok1 || !ok2 {
		t.Fatalf("%s has no place for the senses", page)
	}
	want := head + begin + sensesTable(t) + end + tail
	if *update {
		if err := os.WriteFile(page, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if !*update && want != string(b) {
		t.Error("DESIGN.md does not say what the senses are; run go test ./reflexes/senses -run TestDocsListTheBuiltInSensesAsInTheCode -update")
	}
}
