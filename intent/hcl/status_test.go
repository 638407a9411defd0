package hcl

import (
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

func parseCheck(kind, fields string) (intent.Intents, error) {
	return Parse("a.hcl", []byte("app \"web\" {\nrun { command = [\"web\"] }\nport \"http\" {}\ncheck \""+kind+"\" {\n"+fields+"\n}\n}\n"))
}

func TestHTTPCheckRequestFieldsAreParsed(t *testing.T) {
	version := func(fields string) string {
		t.Helper()
		in, err := parseCheck("http", fields)
		if err != nil {
			t.Fatal(err)
		}
		return in.Apps[0].Version()
	}
	if version("scheme = \"http\"\nheaders = {}\nstatus = []") != version("") {
		t.Error("defaults that are written out make a new version")
	}
	if version("status = 401") != version("status = [401]") || version("status = 401") == version("") {
		t.Error("one status code differs from a list of one, or makes no new version")
	}
	in, err := parseCheck("http", `headers = { X-Db = "${app.db.pg}" }`)
	if err != nil || !slices.Equal(in.Apps[0].References(), []syntax.Reference{{App: "db", Port: "pg"}}) {
		t.Errorf("a reference in a header: %+v, %v", in, err)
	}
}

func TestInvalidSchemeStatusOrHeadersOfAHealthCheckAreRefused(t *testing.T) {
	for _, c := range []struct{ kind, fields, why string }{
		{"http", `scheme = "htps"`, `did you mean`},
		{"http", `status = "2xx"`, "list each, as in status = [200, 401]"},
		{"http", `status = [200, 99]`, "99 is not between 200 and 599"},
		{"http", `status = 600`, "600 is not between 200 and 599"},
		{"http", `headers = ["Host: a"]`, "headers is a map"},
		{"http", `headers = { "Host:" = "a" }`, "not the name of a header"},
		{"http", `headers = { Host = "a", host = "b" }`, "set twice"},
		{"http", `headers = { Host = "https://a" }`, "write NAME or NAME:PORT"},
		{"http", `headers = { Authorization = "secret\n" }`, "line break"},
		{"http", `headers = { Host = "a:${port.admin}" }`, "no such port"},
		{"tcp", `scheme = "https"`, "only http checks have scheme"},
		{"tcp", `status = 200`, "only http checks have status"},
		{"tcp", `headers = { A = "b" }`, "only http checks have headers"},
	} {
		_, err := parseCheck(c.kind, c.fields)
		if err == nil || !strings.HasPrefix(err.Error(), "a.hcl:5:") || !strings.Contains(err.Error(), c.why) {
			t.Errorf("%s: got %v, want %q in line 5", c.fields, err, c.why)
		}
	}
}
