package intent

import (
	"strings"
	"testing"
)

func TestImageBuildSettingsAreValidated(t *testing.T) {
	for want, run := range map[string]Run{
		"":                               {Network: NetworkOwn, Build: &Build{Inline: "FROM a\nRUN echo ${A} " + Literal("${copy.n}")}},
		"keep one of build and artifact": {Artifact: "./a", Build: &Build{}},
		"run.digest pins":                {Digest: "sha256:" + strings.Repeat("0", 64), Build: &Build{}},
		"it names the result":            {Image: "./a.tar", Build: &Build{}},
		"exclude each other":             {Build: &Build{Inline: "FROM a", Dockerfile: "b"}},
		"not the name of an ARG":         {Build: &Build{Args: map[string]string{"A=B": ""}}},
		"no value during a build":        {Build: &Build{Args: map[string]string{"A": "${host.name}"}}},
		"is not an option":               {Build: &Build{Options: []string{"other-context"}}},
		"control character":              {Build: &Build{Context: "a\nb"}},
	} {
		err := App{Name: "web", Run: run}.Validate()
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
