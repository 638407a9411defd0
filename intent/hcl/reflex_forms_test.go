package hcl

import (
	"slices"
	"strings"
	"testing"
)

func TestNestedListOfActionsIsReadAndPrinted(t *testing.T) {
	const act = `[[run("/bin/dump"), restart()], emit("dead")]`
	in, err := Parse("rule.hcl", []byte("reflex \"r\" {\nwhen = \"!app.ready\"\nact = "+act+"\nlocal_repair = true\n}"))
	if err != nil {
		t.Fatal(err)
	}

	var joined []bool
	for _, a := range in.Reflexes[0].Act {
		joined = append(joined, a.WithPrevious)
	}
	if !slices.Equal(joined, []bool{false, true, false}) || !in.Reflexes[0].LocalRepair {
		t.Errorf("the rule is %+v", in.Reflexes[0])
	}
	if printed, err := Print(in); !strings.Contains(string(printed), act) || !strings.Contains(string(printed), "local_repair = true") {
		t.Errorf("it is printed as\n%s\n%v", printed, err)
	}
}

func TestCommandOfARuleMayBeAScript(t *testing.T) {
	const written, script = `"x=$${1##* }\n\techo $x"`, "x=${1##* }\n\techo $x"
	source := "sense \"s\" { command = [\"/bin/sh\", " + written + "] }\nreflex \"r\" {\nwhen = \"sense.s.ok\"\nact = [run(\"/bin/sh\", " + written + ")]\n}"
	for range 2 { // as written, and as printed
		in, err := Parse("rule.hcl", []byte(source))
		if err != nil {
			t.Fatal(err)
		}
		if hook, err := in.Reflexes[0].Act[0].Hook(); err != nil || hook.Argv[1] != script || in.Senses[0].Argv()[1] != script {
			t.Fatalf("the action runs %q (%v), and the sense %q", hook.Argv, err, in.Senses[0].Argv())
		}

		printed, err := Print(in)
		if err != nil {
			t.Fatal(err)
		}
		source = string(printed)
	}
}
