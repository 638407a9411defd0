package hcl

import (
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

func TestEscapedPlaceholdersReachTheProgramLiterally(t *testing.T) {
	for written, received := range map[string]string{
		`"'$${port.http}' $${HOME:-/tmp} ${port.http}"`: "'${port.http}' ${HOME:-/tmp} <port.http>",
		`"$${LEVEL}-$${MSG} $${"`:                       "${LEVEL}-${MSG} ${",
		`"$${A:-${copy.n}} %%{http_code}"`:              "${A:-<copy.n>} %{http_code}",
		`"\u0024${copy.n}"`:                             "$<copy.n>",
		"<<E\n$${A}\nE\n":                               "${A}\n",
		`"$${app.3d.http} $${port.9p} $${state.dir}"`:   "<app.3d.http> <port.9p> <state.dir>",
	} {
		in, err := Parse("a.hcl", []byte("app \"a\" {\n run {\n command = [\"/a\", "+written+"]\n }\n port \"http\" {}\n port \"9p\" {}\n}"))
		if err != nil {
			t.Errorf("%s: %v", written, err)
			continue
		}
		got, err := syntax.Expand(in.Apps[0].Run.Command[1], func(name string) (string, error) { return "<" + name + ">", nil })
		if err != nil || got != received {
			t.Errorf("%s: the program receives %q, %v", written, got, err)
		}
		if text, err := Print(in); err != nil || strings.Contains(string(text), syntax.LiteralOpen) {
			t.Errorf("%s: printed as %s, %v", written, text, err)
		}
	}
}

func TestBracesInExpressionsAreText(t *testing.T) {
	in, err := Parse("a.hcl", []byte("app \"a\" {\n run { command = [\"/a\"] }\n place { require = [\"a == '$${b}'\"] }\n}\n"+
		"reflex \"r\" {\n when = \"sense.text == '$${b}'\"\n act = [emit(\"x\")]\n}"))
	if err != nil || in.Apps[0].Place.Require[0] != "a == '${b}'" || in.Reflexes[0].When != "sense.text == '${b}'" {
		t.Fatalf("%+v, %v", in, err)
	}
	if _, err := Print(in); err != nil {
		t.Error(err)
	}
}

func TestTemplateErrorsShowHowToEscapeBraces(t *testing.T) {
	for word, escape := range map[string]string{
		"curl -w %{http_code}": "%%{", "${HOME:-/tmp}": "$${", "${HOME}": "$${", "${1}": "$${", "${#A}": "$${", "${A[@]}": "$${", "${A%.*}": "$${",
	} {
		_, err := Parse("a.hcl", []byte("app \"a\" {\n run { command = [\"/a\", \""+word+"\"] }\n}"))
		if err == nil {
			t.Fatalf("%s was accepted", word)
		}
		if line, _, _ := strings.Cut(err.Error(), "\n"); !strings.HasPrefix(line, "a.hcl:2:") || !strings.Contains(line, escape) {
			t.Errorf("%s: %s", word, line)
		}
	}
}
