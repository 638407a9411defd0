package cli

import (
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// TestCommandLineMistakesNameTheRemedy types what new users type.
func TestCommandLineMistakesNameTheRemedy(t *testing.T) {
	for typed, remedy := range map[string]string{
		"apply --filename a.hcl": "use ganglion apply a.hcl",
		"apply a.hcl b.hcl":      "or a directory",
		"apply testdata/web":     "did you mean testdata/web.hcl?",
		"delete -f web.hcl":      "name the app, not its file",
		"delete web.hcl --yes":   "name an app that the file declares",
		"delete app web":         "use ganglion delete web",
		"delete web -y":          "--yes skips the question",
		"delete web --force":     "--yes skips the question",
		"status Web":             "write web",
		"status web/0":           "name its app, web",
		"logs web 0":             "use ganglion logs web/0",
		"scale web=3":            "use ganglion scale web 3",
		"scale web --replicas=3": "use ganglion scale APP N",
		"stop web db":            "once for each app",
		"stop --all":             "once for each app",
		"rollback web 1":         "use ganglion rollback web --to VERSION",
		"logs web --previous":    "--run 2 prints",
		"logs web --run last":    "want a number: only the output of this run; 1 is the latest",
		"logs web --runs 5":      "--tail N lists N runs",
		"runs backup":            "use ganglion logs backup --runs",
		"freeze 2h":              "use ganglion freeze --for 2h",
		"freeze --until 18:00":   "use ganglion freeze --for 2h",
		"hosts h1":               "ganglion why HOST",
		"compose up -d":          "ganglion compose FILE > apps.hcl",

		"apps":                           "use ganglion status",
		"app list":                       "use ganglion status",
		"service logs web":               "use ganglion logs web",
		"host drain h1":                  "use ganglion drain h1",
		"stack deploy -c compose.yaml x": "use ganglion apply compose.yaml",
		"swarm init":                     "use ganglion init",
		"images":                         "use ganglion image list",
		"build .":                        "ganglion image push",
		"edit web":                       "use ganglion show web > app.hcl",
		"update web":                     "use ganglion apply PATH",
		"lint web.hcl":                   "use ganglion validate web.hcl",
		"ssh web":                        "use ganglion exec -it web -- sh",
		"port-forward web 80":            "use ganglion endpoints web,",
		"info":                           "use ganglion mesh",
	} {
		got := invocation{env: map[string]string{"GANGLION_ADDR": "unix:" + t.TempDir() + "/s"}}.run(t, strings.Fields(typed)...)
		if got.code != exitUsage || !strings.Contains(got.firstLine(), remedy) || got.out != "" {
			t.Errorf("%s: exit %d, %q; want in it %q", typed, got.code, got.errs, remedy)
		}
	}
}

func TestUnknownNameSaysWhereToLook(t *testing.T) {
	for missing, list := range map[string]string{"host": " (ganglion hosts)", "app": " (ganglion status)", "": ""} {
		want(t, "error", userErrorText(&api.Error{Code: api.CodeNotFound, Message: "any words", Missing: missing}), "any words"+list)
	}
}
