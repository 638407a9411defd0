package cli

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/virtual"
)

func TestApplyReadsSeveralPathsAndHidesVariablesInLocals(t *testing.T) {
	onOneHost(t, func(t *testing.T, m *virtual.Mesh) {
		const locals = "variable \"zone\" {}\nlocals {\n  rules = [\"zone != '${var.zone}'\"]\n  n     = var.zone == \"\" ? 2 : 1\n}\n"
		shared, dir := writeFile(t, filepath.Join(t.TempDir(), "locals.hcl"), locals), t.TempDir()
		writeFile(t, filepath.Join(dir, "a.conf"), "beside the app's file")
		writeFile(t, filepath.Join(dir, "db.hcl"), "app \"db\" {\n count = local.n\n run { command = [\"sleep\"] }\n"+
			"place { require = local.rules }\n file \"a.conf\" { source = \"a.conf\" }\n}\n")
		paths := " " + shared + " " + dir + " --var zone=confidential"

		expect(t, m, 0, "1 app", "", "validate"+paths)
		expect(t, m, 0, "is ready", "", "apply"+paths)
		expect(t, m, 0, "+ app staging-db", "", "apply -p staging"+paths)
		got, _ := onMesh(t, m, "", strings.Fields("plan"+paths+"-too")...)
		if got.code != exitChanges || !strings.Contains(got.out, "(hidden)") || strings.Contains(got.out+got.errs, "confidential") {
			t.Errorf("plan: %+v", got)
		}
		expect(t, m, 0, locals, locals, "fmt -")
		expect(t, m, exitUsage, "is Compose; name only HCL", "", "apply "+dir+" "+composeDir(t, "shop", service("web", "")))
		expect(t, m, exitUsage, "is HCL; name only HCL", "", "apply "+composeDir(t, "shop", service("web", ""))+" "+shared)
		expect(t, m, exitUsage, "save the input as a file", locals, "apply - "+dir)
	})
}
