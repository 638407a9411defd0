package cli

import (
	"path/filepath"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/virtual"
)

func TestOneHCLFileDeploysTwoAppsWithDifferentVariableValues(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 23}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		const file = "variable \"env\" {}\nvariable \"n\" { default = 1 }\n" +
			"app \"web\" {\n name = \"web-${var.env}\"\n count = var.n\n run { command = [\"web\"] }\n}\n"
		values := writeFile(t, filepath.Join(t.TempDir(), "prod.vars"), "env = \"prod\"\nn = 3\n")
		expect(t, m, exitUsage, "standard input:1:10: variable env has no value", file, "validate -")
		expect(t, m, 0, "+ app web-test", file, "apply - --detach --var env=test")
		expect(t, m, 0, "+ app web-prod", file, "apply - --detach --var n=2 --var-file "+values)
		expect(t, m, 0, "count = 2", "", "show web-prod")
		expect(t, m, 0, "nothing to change", file, "plan - --var env=test")
		expect(t, m, exitUsage, "write NAME=VALUE", file, "apply - --var env")
		expect(t, m, exitUsage, "no such variable", file, "apply - --var env=a --var other=a,b")
		expect(t, m, exitUsage, "--var is for HCL", "services: {a: {image: b}}", "validate - --var env=a")
		expect(t, m, exitUsage, "a live program takes no variables", "", "apply . --live --var env=a")
		expect(t, m, 0, `name  = "web-${var.env}"`, file, "fmt -")
	})
}
