package cli

import (
	"os"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/virtual"
)

func TestConvertCommandTranslatesUnitsAndComposeProjects(t *testing.T) {
	inComposeProject(t)
	const unit = "[Service]\nExecStart=/opt/web\nNice=5\n"
	if err := os.WriteFile("shop-web.service", []byte(unit), 0o600); err != nil {
		t.Fatal(err)
	}

	got := invocation{}.run(t, "convert", "shop-web.service")
	if got.code != 0 || !strings.Contains(got.out, "# Nice=5: ") ||
		!strings.Contains(got.errs, "shop-web.service: Nice=5: ") || readSource(t, "-", got.out).out != "1 app" {
		t.Errorf("%+v", got)
	}
	if piped := (invocation{stdin: "# /etc/systemd/system/shop-web.service\n" + unit}).run(t, "convert", "-"); piped != got {
		t.Errorf("standard input: %+v", piped)
	}
	if project := (invocation{}).run(t, "convert", "shop"); project.code != 0 || project != (invocation{}).run(t, "compose", "shop") {
		t.Errorf("a Compose project: %+v", project)
	}

	for want, got := range map[string]result{
		"ganglion convert shop-web.service > apps.hcl": invocation{}.run(t, "validate", "shop-web.service"),
		"no-such is neither a file nor a unit":         invocation{}.run(t, "convert", "no-such"),
		"for an installed unit, give only its name":    invocation{}.run(t, "convert", "dir/no-such.service"),
		"masked, invalid or missing":                   invocation{stdin: "# Unit web.service is masked.\n"}.run(t, "convert", "-"),
		"a quadlet of Podman":                          invocation{stdin: "[Container]\nImage=nginx\n"}.run(t, "convert", "-"),
		"standard input is empty":                      invocation{}.run(t, "convert", "-"),
	} {
		if got.code == 0 || got.out != "" || !strings.Contains(got.errs, want) {
			t.Errorf("%+v, want %q", got, want)
		}
	}
}

func TestConvertRefusesRisksUntilTheyAreAccepted(t *testing.T) {
	unit := invocation{stdin: "# /etc/systemd/system/web.service\n[Service]\nExecStart=/opt/web --password=hunter2\nSocketBindDeny=any\n"}
	for accept, want := range map[string]string{
		"volume-files":         "say --accept password-in-argument,lost-protection",
		"all":                  "no risk of that kind",
		"lost-protection":      "convert: web.service: ExecStart=/opt/web …: ",
		"password-in-argument": "convert: web.service: SocketBindDeny=any: ",
	} {
		if got := unit.run(t, "convert", "-", "--accept", accept); got.code == 0 || got.out != "" || !strings.Contains(got.errs, want) || strings.Contains(got.errs, "hunter2") {
			t.Errorf("%s: %+v, want %q", accept, got, want)
		}
	}

	got := unit.run(t, "convert", "-", "--accept", "lost-protection,password-in-argument")
	if got.code != 0 || strings.Contains(got.out+got.errs, "hunter2") || readSource(t, "-", got.out).out != "1 app" {
		t.Errorf("%+v", got)
	}
}

// The hosts of a virtual mesh have no systemd.
func TestPlanAndStatusSayWhyASandboxedAppIsNotPlaced(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 10, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		const app = "app \"web\" {\n run { command = [\"/bin/web\"] }\n sandbox { private_tmp = true }\n}"
		for _, line := range []string{"plan -", "apply - --detach", "status web"} {
			got, _ := onMesh(t, m, app, strings.Fields(line)...)
			if !strings.HasPrefix(line, "apply") && !strings.Contains(got.out+got.errs, "unable to enforce a sandbox (that needs the driver systemd") {
				t.Errorf("%s: %+v", line, got)
			}
		}
	})
}
