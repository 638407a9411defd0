package units

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

func TestEachKeyOfTheInstalledSystemdIsKnown(t *testing.T) {
	items, err := exec.Command("/lib/systemd/systemd", "--dump-configuration-items").Output()
	if err != nil {
		t.Skip("needs systemd")
	}
	section, checked := "", 0
	for _, line := range logicalLines(string(items)) {
		if key, _, assigns := strings.Cut(line, "="); !assigns {
			section = strings.Trim(line, "[]")
		} else if knownKeys[section] != nil {
			if checked++; kindOfKey(section, key) == unknownKey {
				t.Errorf("[%s] lacks %s", section, key)
			}
		}
	}
	if checked < 250 {
		t.Errorf("systemd lists only %d keys", checked)
	}
}

// complaintsOfSystemd returns what systemd says about each line of a service.
func complaintsOfSystemd(t *testing.T, lines []string) map[string]string {
	if _, err := exec.LookPath("systemd-analyze"); err != nil {
		t.Skip("needs systemd-analyze")
	}
	dir, args := t.TempDir(), []string{"verify", "--man=no"}
	for i, line := range lines { // some values end the reading of their file
		args = append(args, filepath.Join(dir, fmt.Sprintf("k%d.service", i)))
		if err := os.WriteFile(args[len(args)-1], []byte("[Unit]\nDefaultDependencies=no\n[Service]\n"+line+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}

	out, _ := exec.Command("systemd-analyze", args...).CombinedOutput() // it fails, as the services have no command
	complaints := map[string]string{}
	for _, m := range regexp.MustCompile(`/k(\d+)\.service:4: (.*)`).FindAllStringSubmatch(string(out), -1) {
		i, _ := strconv.Atoi(m[1])
		complaints[lines[i]] += m[2]
	}
	return complaints
}

// Each value that convert refuses or ignores is one that systemd complains of. It takes each value that systemd takes.
func TestValuesAreJudgedAsSystemdJudgesThem(t *testing.T) {
	var lines []string
	for kind, keys := range knownKeys["Service"] {
		for _, key := range slices.Sorted(maps.Keys(keys)) {
			if kind == requiredValue || kind == boolean || kind == timeSpan {
				lines = append(lines, key+"=")
			}
			if kind == boolean || kind == timeSpan || keyChoices[key] != "" {
				lines = append(lines, key+"=maybe", key+"=yes # why", key+"=On")
			}
		}
	}
	for _, span := range []string{"0", "1.5h", ".5s", "+3", "1 min 2s", "2M", "5µs", "infinity", "1h30", "-1", "1 Min", "s", "1,5s", "3.", "5 secs"} {
		lines = append(lines, "RestartSec="+span)
	}
	lines = append(lines, "Type=Simple", "Type=idle", "Restart=on-watchdog", "Restart=true", "ProtectSystem=strict", "ProtectHome=tmpfs")

	complaints := complaintsOfSystemd(t, lines)
	for _, line := range lines {
		if regexp.MustCompile(`Unknown (key|lvalue)|deprecated|removed|disabled`).MatchString(complaints[line]) {
			continue // the key is not of this version
		}
		u := &unitFile{name: "a.service"}
		err := u.addFile("a.service", "[Service]\n"+line)
		if isTaken := err == nil && u.checkValues() == nil && len(u.remarks) == 0; isTaken != (complaints[line] == "") {
			t.Errorf("%s: convert takes it: %v; systemd says %q", line, isTaken, complaints[line])
		}
	}
}

func TestRepeatedAndEmptyKeysCountAsInSystemd(t *testing.T) {
	for text, want := range map[string]string{
		"[Timer] OnCalendar=daily OnBootSec= OnUnitActiveSec=15min":              "OnUnitActiveSec=15min",
		"[Timer] OnBootSec=1 OnClockChange=yes OnCalendar= OnCalendar=daily":     "OnClockChange=yes OnCalendar=daily",
		"[Timer] Unit=a.service Unit= Unit=b.service":                            "Unit=a.service",
		"[Unit] ConditionHost=a AssertHost=b ConditionUser=":                     "AssertHost=b",
		"[Unit] After=a After= After=b Description=a Description=":               "After=a After=b",
		"[Unit] OnFailureJobMode=fail OnFailureJobMode=flush":                    "OnFailureJobMode=flush",
		"[Service] NoNewPrivileges=yes NoNewPrivileges= Type=exec Type=":         "NoNewPrivileges=yes Type=exec",
		"[Service] User=a User= MemoryMax=1G MemoryMax= UMask=1 UMask=":          "UMask=1",
		"[Service] ReadOnlyDirectories=/a BindPaths=/b ReadOnlyPaths=":           "BindPaths=/b",
		"[Service] SystemCallArchitectures=x86 SystemCallArchitectures=native":   "SystemCallArchitectures=x86 SystemCallArchitectures=native",
		"[Service] CapabilityBoundingSet=CAP_KILL CapabilityBoundingSet=":        "CapabilityBoundingSet=",
		"[Unit] User=a [service] User=b [Timer2] User=c [Service] After=a X-A=1": "",
	} {
		u := &unitFile{name: "a.service"}
		if strings.HasPrefix(text, "[Timer]") {
			u.name = "a.timer"
		}
		err := u.addFile(u.name, strings.ReplaceAll(text, " ", "\n"))
		var got []string
		for _, st := range u.effective() {
			got = append(got, st.key+"="+st.value)
		}
		if strings.Join(got, " ") != want || err != nil {
			t.Errorf("%s: %v, %v; want %s", text, got, err, want)
		}
	}
}

func TestLinesThatSystemdIgnoresAreNamed(t *testing.T) {
	for lines, want := range map[string]string{
		"Usr=shop":                "Usr=…: systemd up to version",
		"DB_PASSWORD=hunter2":     "DB_PASSWORD=…: systemd up to version",
		"[Unit]\nUser=shop":       "User=…: systemd ignores this key in [Unit]",
		"StartLimitIntervalSec=0": "systemd ignores this key in [Service]",
		"[service]\nUser=shop":    "systemd ignores the section [service]",
		"UMask=":                  "UMask=: an empty value does not reset",
		"# a\n; b\n=1":            "line 5 of web.service is no setting",
	} {
		if app, notes := convertService(t, "ExecStart=/bin/x\n"+lines); !strings.Contains(notes, want) || app.Run.User != "root" {
			t.Errorf("%q: the user is %s, and the notes are %s; want %q", lines, app.Run.User, notes, want)
		}
	}

	r := convert(t, "", "# /a.service\n[Service]\nExecStart=/bin/x\n\n# /a.timer\n[Timer]\nOnCalendar=daily\nPersists=true\n", box())
	if notes := fmt.Sprint(r.Notes); !strings.Contains(notes, "a.timer: Persists=") {
		t.Errorf("a timer has the notes %s", notes)
	}
}
