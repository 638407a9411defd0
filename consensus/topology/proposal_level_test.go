package topology

import (
	"errors"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
)

func TestNewFormsOfTextNeedTheirLevel(t *testing.T) {
	for _, c := range []struct {
		app intent.App
		new bool
	}{
		{intent.App{Run: intent.Run{Env: map[string]string{"A": "$${copy.n}"}}}, false},
		{intent.App{Run: intent.Run{Env: map[string]string{"A": intent.Literal("${A}")}}}, true},
	} {
		put := New().Proposal(Command{PutIntents: &PutIntents{Intents: intent.Intents{Apps: []intent.App{c.app}}}})
		if err := ThisRelease().Fits(put, 3); errors.As(err, new(*AboveLevelError)) != c.new {
			t.Errorf("%+v at level 3: %v", c.app, err)
		}
		if err := ThisRelease().Fits(put, 4); err != nil {
			t.Errorf("%+v at level 4: %v", c.app, err)
		}
	}
}
