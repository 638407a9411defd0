package cli

import (
	"os"
	"strings"
	"testing"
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
