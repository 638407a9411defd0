package intent

import (
	"strings"
	"testing"
)

func TestDumpIsValidated(t *testing.T) {
	saved := func(command ...string) *Backup {
		return &Backup{To: "nas", Dump: &Dump{Command: command, Restore: []string{"load"}}}
	}
	both := saved("dump")
	both.Files = true
	for want, a := range map[string]App{
		"": {
			Volumes: map[string]Volume{"a": {Backup: saved("sh", "-c", Literal("cat ${DB}"))}, "b": {Path: "/b", Backup: saved("sh", "-c", Literal("cat ${DB}"))}},
		},
		"it differs":            {Volumes: map[string]Volume{"a": {Backup: saved("dump")}, "b": {Path: "/b", Backup: saved("other")}}},
		"a command is required": {Volumes: map[string]Volume{"a": {Backup: saved()}}},
		"has no placeholders":   {Volumes: map[string]Volume{"a": {Backup: saved("cat", "${state.dir}/db")}}},
		"either the files or":   {Volumes: map[string]Volume{"a": {Backup: both}}},
		"a job has no copy":     {Once: true, Volumes: map[string]Volume{"a": {Backup: saved("dump")}}},
		"would empty it":        {Volumes: map[string]Volume{"a": {Path: "/a", Shared: true, Backup: saved("dump")}}},
		"has no mirror":         {Singleton: true, Volumes: map[string]Volume{"a": {OnLoss: OnLossMirror, Backup: saved("dump")}}},
	} {
		a.Name, a.Run = "db", Run{Command: []string{"/db"}, User: "db"}
		if err := a.Validate(); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
