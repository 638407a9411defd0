package units

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/ganglion-mesh/ganglion/intent"
)

func TestOrderAfterUnitsAndMountsBecomesWaitFor(t *testing.T) {
	for _, c := range []struct{ lines, want, note string }{
		{"[Unit]\nAfter=network.target network-online.target local-fs.target\nWants=network-online.target", "", ""},
		{"[Unit]\nAfter=remote-fs.target time-sync.target\nAfter=nss-lookup.target site.target site.target", "remote-fs.target time-sync.target nss-lookup.target site.target", ""},
		{"[Unit]\nAfter=mnt-a.mount", "mnt-a.mount", ""},
		{"[Unit]\nRequires=mnt-a\\x2db.mount", "/mnt/a-b", "Requires=mnt-a"},
		{"[Unit]\nRequiresMountsFor=/mnt/a/ \"/mnt/b c\" /", "/mnt/a /mnt/b c", "RequiresMountsFor="},
		{"[Unit]\nWantsMountsFor=/mnt/a", "mnt-a.mount mnt.mount", "WantsMountsFor="},
		{"[Unit]\nWants=site.target", "", "Wants=site.target: the app neither starts"},
		{"WorkingDirectory=/mnt/a", "/mnt/a", ""},
		{"WorkingDirectory=-/mnt", "mnt.mount", ""},
	} {
		app, notes := convertService(t, "ExecStart=/bin/x\n"+c.lines)
		if got := strings.Join(app.WaitFor, " "); got != c.want || !strings.Contains(notes, c.note) || (c.note == "") != (notes == "[]") {
			t.Errorf("%s: waits for %q, want %q; the notes are %s", c.lines, got, c.want, notes)
		}
	}
}

func TestBothStepsOfAStopAreKept(t *testing.T) {
	for lines, want := range map[string]intent.Stop{
		"ExecStop=/bin/kill -s QUIT $MAINPID":                {FirstSignal: "SIGQUIT"},
		"ExecStop=-kill -SIGHUP ${MAINPID}\nKillSignal=INT":  {FirstSignal: "SIGHUP", Signal: "SIGINT"},
		"ExecStop=/usr/bin/kill $MAINPID\nKillMode=mixed":    {FirstSignal: "SIGTERM", MainOnly: true},
		"ExecStop=/bin/kill -3 $MAINPID\nKillMode=process":   {FirstSignal: "SIGQUIT", MainOnly: true},
		"ExecStop=/bin/kill -QUIT 1\nKillMode=control-group": {},
	} {
		want.Grace = defaultStopGrace
		if app, _ := convertService(t, "ExecStart=/bin/x\n"+lines); app.Stop != want {
			t.Errorf("%s: %+v, want %+v", lines, app.Stop, want)
		}
	}
}

func TestEachValueOfRestartIsConvertedOrNamed(t *testing.T) {
	const enabled = "\n[Install]\nWantedBy=multi-user.target"
	for _, c := range []struct {
		lines string
		want  intent.Restart
		named bool
	}{
		{enabled, intent.Restart{On: intent.RestartOnBoot}, false},
		{"Restart=on-watchdog" + enabled, intent.Restart{On: intent.RestartOnBoot}, false},
		{"", intent.Restart{Never: true}, true},
		{"Restart=always", intent.Restart{}, false},
		{"Restart=on-success", intent.Restart{}, true},
		{"Restart=on-failure", intent.Restart{On: intent.RestartOnFailure}, false},
		{"Restart=on-abort", intent.Restart{On: intent.RestartOnFailure}, true},
		{"Restart=on-abnormal", intent.Restart{On: intent.RestartOnFailure}, true},
	} {
		r := convert(t, "a.service", "[Service]\nExecStart=/bin/x\n"+c.lines, box())
		if notes := fmt.Sprint(r.Notes); r.Apps[0].Restart != c.want || strings.Contains(notes, "a.service: Restart=") != c.named {
			t.Errorf("%q: %+v, with the notes %s", c.lines, r.Apps[0].Restart, notes)
		}
	}
}

func TestOnlyAPersistentTimerMakesUpARun(t *testing.T) {
	for lines, want := range map[string]intent.Duration{
		"OnCalendar=daily": intent.Minute, "OnCalendar=daily\nPersistent=no": intent.Minute, "OnCalendar=daily\nPersistent=yes": intent.MaxSpan,
		"OnUnitActiveSec=1h": 0,
	} {
		if got := convert(t, "", "# /a.service\n[Service]\nExecStart=/bin/x\n\n# /a.timer\n[Timer]\n"+lines, box()).Apps[0].MaxDelay; got != want {
			t.Errorf("%q: %v, want %v", lines, got, want)
		}
	}
}

// The steps run here as a host runs them: run.before, and after its success run.command.
func TestStepsOfAJobRunAsUnderSystemd(t *testing.T) {
	if _, err := os.Stat("/usr/bin/xargs"); err != nil {
		t.Skip("needs /usr/bin/xargs")
	}
	const main = "\nExecStartPre=echo pre\nExecStart=echo main\nExecStartPost=echo post"
	for lines, want := range map[string]string{
		main: "pre main post succeeds",
		"ExecStart=false\nExecStartPost=echo post":                    "fails",
		"ExecStart=echo a\nExecStart=-false\nExecStartPost=echo post": "a post succeeds",
		"ExecStart=echo a\nExecStartPost=-false":                      "a succeeds",
		"ExecStart=echo a\nExecStartPost=false":                       "a fails",
		"ExecCondition=true" + main:                                   "pre main post succeeds",
		"ExecCondition=-false" + main:                                 "pre main post succeeds",
		"ExecCondition=true\nExecCondition=false" + main:              "succeeds",
		"ExecCondition=sh -c 'exit 137'" + main:                       "succeeds",
		"ExecCondition=sh -c 'exit 254'" + main:                       "succeeds",
		"ExecCondition=sh -c 'exit 255'" + main:                       "fails",
		"ExecCondition=sh -c 'kill -9 $$$$'" + main:                   "fails",
		"ExecCondition=true\nExecStartPre=false" + main:               "fails",
	} {
		app, _ := convertService(t, "Type=oneshot\n"+lines)
		var output []byte
		verdict := "succeeds"
		for _, argv := range [][]string{app.Run.Before, app.Run.Command} {
			if len(argv) == 0 || verdict == "fails" {
				continue
			}
			out, err := exec.Command(argv[0], argv[1:]...).Output()
			if output = append(output, out...); err != nil {
				verdict = "fails"
			}
			if _, exited := errors.AsType[*exec.ExitError](err); err != nil && !exited {
				t.Fatal(err)
			}
		}
		if got := strings.ReplaceAll(string(output), "\n", " ") + verdict; got != want {
			t.Errorf("%q: %q, want %q", lines, got, want)
		}
	}
}

func TestNoStepOutlivesAStepOfRootThatItMayNeed(t *testing.T) {
	for _, lines := range []string{
		"ExecStartPre=+/bin/a", "ExecStartPre=-+/bin/a", "ExecStartPre=!/bin/a", "ExecCondition=+/bin/a",
		"PermissionsStartOnly=yes\nExecStartPre=/bin/a", "Type=oneshot\nExecStart=+/bin/a",
	} {
		unit := File{Path: "a.service", Text: []byte("[Service]\nUser=shop\n" + lines + "\nExecStart=/bin/x")}
		if _, err := Convert([]File{unit}, box(), false); err == nil || !strings.Contains(err.Error(), "an app has one user") {
			t.Errorf("%q: %v", lines, err)
		}
	}

	app, notes := convertService(t, "User=shop\nType=oneshot\nExecStart=/bin/x\nExecStartPost=/bin/a\nExecStartPost=+/bin/b\nExecStartPost=/bin/c")
	if got := slices.Concat(app.Run.Before, app.Run.Command); !slices.Equal(got, []string{"/bin/x", "/bin/a"}) || strings.Count(notes, ": left out") != 2 {
		t.Errorf("the steps are %q, and the notes %s", got, notes)
	}
}

func TestBareProgramIsNotLookedUpInThePathOfTheUnit(t *testing.T) {
	m := box()
	for _, file := range []string{"usr/bin/mkdir", "usr/bin/python3", "opt/venv/bin/python3", "opt/venv/bin/gunicorn"} {
		m.Root.(fstest.MapFS)[file] = &fstest.MapFile{Mode: 0o755}
	}
	const start = "[Service]\nEnvironment=PATH=/opt/venv/bin\nExecStartPre=mkdir a\nExecStart="
	run := convert(t, "a.service", start+"python3", m).Apps[0].Run
	if got := [][]string{run.Before, run.Command}; !reflect.DeepEqual(got, [][]string{{"/usr/bin/mkdir", "a"}, {"/usr/bin/python3"}}) {
		t.Errorf("%q", got)
	}
	if _, err := Convert([]File{{Path: "a.service", Text: []byte(start + "gunicorn")}}, m, false); err == nil || !strings.Contains(err.Error(), "write its absolute path") {
		t.Errorf("a program that systemd does not find: %v", err)
	}
}
