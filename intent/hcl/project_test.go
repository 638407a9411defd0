package hcl_test

import (
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent/hcl"
)

func TestAPlaceholderNamesAnotherProjectInBrackets(t *testing.T) {
	parse := func(word string) (string, error) {
		in, err := hcl.Parse("web.hcl", []byte("app \"web\" {\n  run { command = [\"web\", \""+word+"\"] }\n  secret \"prod/key\" {}\n}\n"))
		if err != nil {
			return "", err
		}
		if text, err := hcl.Print(in); err != nil || !strings.Contains(string(text), word) {
			t.Errorf("%s is printed as %s (%v)", word, text, err)
		}
		return in.Apps[0].Run.Command[1], nil
	}

	for word, want := range map[string]string{
		`${app["prod/db"].pg}`:         "${app.prod/db.pg}",
		`at ${app["/db"].pg.host}:1`:   "at ${app./db.pg.host}:1",
		`${secret["prod/key"]}`:        "${secret.prod/key}",
		`a${secret["prod/key"].value}`: "a${secret.prod/key.value}",
	} {
		if got, err := parse(word); got != want {
			t.Errorf("%s is read as %q (%v), want %q", word, got, err, want)
		}
	}
	for word, want := range map[string]string{
		`${app.prod/db.pg}`:  `write ${app["prod/db"].pg}`,
		`${app./db.pg}`:      `write ${app["/db"].pg}`,
		`${app["a/b/c"].pg}`: "unknown placeholder",
		`${port["prod/db"]}`: "unknown placeholder",
	} {
		if _, err := parse(word); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", word, err, want)
		}
	}
}
