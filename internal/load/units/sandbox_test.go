package units

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
)

func convertWithRisks(t *testing.T, lines string) (Result, []api.RiskKind) {
	t.Helper()
	r := convert(t, "/tmp/web.service", "[Service]\n"+lines+"\n", box())
	return r, api.KindsOf(r.Risks())
}

func TestProtectionsBecomeTheSandbox(t *testing.T) {
	implied := intent.Sandbox{ProtectSystem: "strict", ProtectHome: "tmpfs", PrivateTmp: true, RemoveIPC: true, NoNewPrivileges: true, RestrictSUIDSGID: true}
	for lines, want := range map[string]intent.Sandbox{
		"ProtectHome=yes\nProtectHome=no\nDevicePolicy=auto\nTasksMax=infinity": {},
		"ProtectHome=on\nPrivateTmp=1\nTasksMax=1\nPrivateUsers=self":           {ProtectHome: "true", PrivateTmp: true, TasksMax: 1, PrivateUsers: true},
		"LimitMEMLOCK=0":                        {LimitMEMLOCK: "0"},
		"LimitMEMLOCK=0\nLimitMEMLOCK=infinity": {},
		"DynamicUser=yes\nProtectSystem=full\nProtectHome=tmpfs\nPrivateTmp=no": implied,
		"CapabilityBoundingSet=CAP_KILL\nCapabilityBoundingSet=":                {CapabilityBoundingSet: []string{"none"}},
		"CapabilityBoundingSet=CAP_KILL\nCapabilityBoundingSet=~":               {},
		"SystemCallFilter=@basic-io\nSystemCallFilter=\nSystemCallFilter=@system-service\nSystemCallFilter=~ @privileged \t@resources": {
			SystemCallFilter: []string{"@system-service", "~@privileged @resources"},
		},
		"RestrictNamespaces=yes\nRestrictNamespaces=net ipc\nRestrictNamespaces=~ipc": {RestrictNamespaces: "net"},
		"IPAddressAllow=localhost 10.0.0.0/8\nIPAddressDeny=any":                      {IPAddressDeny: []string{"any"}, IPAddressAllow: []string{"localhost", "10.0.0.0/8"}},
		"ReadOnlyDirectories=/a\nReadOnlyPaths=\nReadOnlyDirectories=-+/b/ \"%t/c\"":  {ReadOnlyPaths: []string{"-/b", "/run/c"}},
		"ProtectSystem=strict\nLogsDirectory=web\nStateDirectory=web\nRuntimeDirectory=web more": {
			ProtectSystem: "strict", ReadWritePaths: []string{"-/var/log/web", "-/run/more"},
		},
	} {
		r, risks := convertWithRisks(t, lines+"\nExecStart=/bin/x")
		if got := r.Apps[0].Sandbox; !got.Equal(&want) || len(risks) > 0 || want.Equal(nil) != (got == nil) {
			t.Errorf("%s:\n%s", lines, r.HCL)
		}
	}
}

func TestLostProtectionIsARiskThatNamesItsLine(t *testing.T) {
	for _, line := range []string{
		"SocketBindDeny=any", "PrivatePIDs=yes", "PrivateUsers=identity", "TasksMax=10%", "InaccessiblePaths=/var", "ReadOnlyPaths=\"/a b\"",
		"AppArmorProfile=web", "SystemCallFilter=@later", "RestrictAddressFamilies=AF_LATER",
	} {
		r, risks := convertWithRisks(t, "SystemCallFilter=~@mount\n"+line+"\nExecStart=/bin/x")
		if !slices.Equal(risks, []api.RiskKind{api.RiskLostProtection}) || !strings.Contains(fmt.Sprint(r.Risks()), "web.service: "+line+": ") {
			t.Errorf("%s: %v", line, r.Risks())
		}
	}
}

func TestPasswordInAnArgumentBecomesASecretAndARisk(t *testing.T) {
	for arguments, want := range map[string][]string{
		"--password=hunter2":              {"--password=${secret.web-password.value}"},
		"--requirepass hunter2 -v":        {"--requirepass", "${secret.web-requirepass.value}", "-v"},
		"--db=postgres://a:hunter2@db/a":  {"--db=${secret.web-db.value}"},
		"amqp://a:hunter2@queue":          {"${secret.web-argument.value}"},
		"mysqldump -uroot -phunter2 shop": {"mysqldump", "-uroot", "-p${secret.web-password.value}", "shop"},
		"--token=hunter2 --token=hunter3": {"--token=${secret.web-token.value}", "--token=${secret.token-2.value}"},
	} {
		r, risks := convertWithRisks(t, "ExecStart=/bin/x "+arguments)
		if got := r.Apps[0].Run.Command[1:]; !reflect.DeepEqual(got, want) || !slices.Equal(risks, []api.RiskKind{api.RiskPasswordInArgument}) {
			t.Errorf("%s: %q, %v", arguments, got, risks)
		}
		if all := fmt.Sprint(r.Notes, r.Risks(), string(r.HCL)); strings.Contains(all, "hunter") || !strings.Contains(all, "ganglion secret set web-") {
			t.Errorf("%s: %s", arguments, all)
		}
	}

	if r, risks := convertWithRisks(t, "Environment=TOKEN=a\nExecStart=/bin/x --tls-key=/etc/a.pem --token ${TOKEN} --no-password shop -p80"); len(risks) > 0 {
		t.Errorf("%s", r.HCL)
	}
}

// A secret in the place of the script would leave a command that does nothing, and succeeds.
func TestPasswordInAScriptIsRefused(t *testing.T) {
	for _, script := range []string{"PGPASSWORD=hunter2 pg_dump shop >/srv/shop.sql", "x --password hunter2; y", "mysqldump -u root -phunter2 shop | gzip"} {
		unit := File{Path: "/tmp/web.service", Text: []byte("[Service]\nExecStart=/bin/sh -c '" + script + "'\n")}
		if _, err := Convert([]File{unit}, box(), false); err == nil || !strings.Contains(err.Error(), "among other words") || strings.Contains(err.Error(), "hunter") {
			t.Errorf("%s: %v", script, err)
		}
	}
}
