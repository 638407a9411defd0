package state_test

import (
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func TestOnlyOtherCodeIsAnotherProgram(t *testing.T) {
	command := func(words ...string) intent.App { return intent.App{Run: intent.Run{Command: words}} }
	image := func(name, digest string, args ...string) intent.App {
		return intent.App{Run: intent.Run{Image: name, Digest: digest, Args: args}}
	}
	withFile := func(name, content string) intent.App {
		app := command("sh", "/srv/run.sh")
		app.Files = map[string]intent.File{name: {Content: content}}
		return app
	}
	before := func(words ...string) intent.App { return intent.App{Run: intent.Run{Before: words}} }
	for name, c := range map[string]struct {
		from, to intent.App
		other    bool
	}{
		"arguments":             {command("/bin/db", "-a"), command("/bin/db", "-b"), false},
		"executable":            {command("/opt/1/db"), command("/opt/2/db"), true},
		"shell script":          {command("/bin/sh", "-c", "db1"), command("/bin/sh", "-c", "db2"), true},
		"script of interpreter": {command("python3.12", "v1.py"), command("python3.12", "v2.py"), true},
		"run.before":            {before("migrate", "1"), before("migrate", "2"), true},
		"package":               {intent.App{Run: intent.Run{Artifact: "sha256:1"}}, intent.App{Run: intent.Run{Artifact: "sha256:2"}}, true},
		"image":                 {image("db", "sha256:1"), image("db", "sha256:2"), true},
		"name of the image":     {image("db:15", "sha256:1"), image("db:15.1", "sha256:1"), false},
		"flags of an image":     {image("db", "sha256:1"), image("db", "sha256:1", "-c", "x=1"), false},
		"arguments of an image": {image("db", "sha256:1", "db", "-a"), image("db", "sha256:1", "db", "-b"), false},
		"command of an image":   {image("db", "sha256:1", "db"), image("db", "sha256:1", "upgrade"), true},
		"file that runs":        {withFile("/srv/run.sh", "1"), withFile("/srv/run.sh", "2"), true},
		"file of configuration": {withFile("/etc/db.conf", "1"), withFile("/etc/db.conf", "2"), false},
	} {
		app := App{Stable: "v1", Versions: map[string]intent.App{"v1": c.from, "v2": c.to}}
		if got := app.RunsAnotherProgram("v2"); got != c.other {
			t.Errorf("%s: another program: %t", name, got)
		}
	}
}

func TestRollbackThatAnEarlierLevelStoredIsTheDefault(t *testing.T) {
	w := NewWorld(t)
	w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: BatchLevel}})
	w.Must(w.State.FillInComputedFields(Command{PutIntents: &PutIntents{Intents: intent.Intents{Apps: []intent.App{NewApp("db", 1)}}}}))
	stored := w.App("db")
	if got := stored.Spec.Update.OnFailure; got != intent.OnFailureRollback {
		t.Errorf("level %d stores %q", BatchLevel, got)
	}
	if got := w.State.ToRestoreCommand().Apps[0].Spec.Update.OnFailure; got != "" {
		t.Errorf("its snapshot restores %q", got)
	}

	w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: WriterLevel}})
	if got := w.App("db"); got.Spec.Update.OnFailure != "" || got.Version != stored.Version || got.Modified != stored.Modified {
		t.Errorf("after the upgrade: %+v", got)
	}
	w.Put(NewApp("db", 1, func(a *intent.App) { a.Update.OnFailure = intent.OnFailureRollback }))
	if got := w.State.ToRestoreCommand().Apps[0].Spec.Update.OnFailure; got != intent.OnFailureRollback {
		t.Errorf("a declared rollback is restored as %q", got)
	}
}
