package intent

import (
	"strings"
	"testing"
)

func TestParseJSONRefusesValuesThatWouldSilentlyChange(t *testing.T) {
	for fields, want := range map[string]string{
		`"update":{"parallel":0}`:                  "apps[0].update.parallel: zero means the default, 1",
		`"Restart":{"Window":"0s"}`:                "apps[0].Restart.Window: zero means the default",
		`"checks":[{"type":"tcp","failures":0}]`:   "apps[0].checks[0].failures: zero",
		`"stop":{"delay":"0"}`:                     "apps[0].stop.delay: zero",
		`"schedule":""`:                            "apps[0].schedule: is empty",
		`"schedule":null`:                          "apps[0].schedule: is empty",
		"\"run\":{\"env\":{\"A\":\"M\xfcnchen\"}}": "0xFC is not UTF-8 (line 1, column 42)",

		`"count":0,"update":{"canary":0},"resources":{"cpu":0}`:     "",
		`"run":{"command":["0"],"env":{"schedule":"","delay":"0"}}`: "",
		`"ports":{"schedule":{}}`:                                   "",
	} {
		_, err := ParseJSON([]byte(`{"apps":[{"name":"a",` + fields + `}]}`))
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", fields, err, want)
		}
	}
}

// A limit of zero is refused, unless it is kept.
func TestRestartLimitOfZeroIsNotSilentlyReplacedByTheDefault(t *testing.T) {
	zero, err := ParseJSON([]byte(`{"apps":[{"name":"a","restart":{"limit":0}}]}`))
	if err == nil && len(Diff(zero, Intents{Apps: []App{{Name: "a"}}})) == 0 {
		t.Error("zero became the default")
	}
}
