//go:build linux

package install

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// fakeSELinux gives a host stand-ins for the tools of SELinux. The result lists their calls.
func fakeSELinux(h *host) (calls func() string) {
	h.write("/etc/selinux/config", "SELINUXTYPE=targeted\n", 0o644)
	for name, script := range map[string]string{
		"selinuxenabled": "exit 0",
		"restorecon":     "echo label >>/tmp/selinux",
		"semodule": `case "$*" in
			-l) cat /tmp/modules ;;
			"-X 200 -i "*) test -s "$4" && echo ganglion >/tmp/modules && echo install >>/tmp/selinux ;;
			"-X 200 -r ganglion") rm /tmp/modules && echo remove >>/tmp/selinux ;;
			esac`,
	} {
		h.write("/usr/sbin/"+name, "#!/bin/sh\n"+script+"\n", 0o755)
	}
	return func() string { return strings.Join(strings.Fields(h.must("cat", "/tmp/selinux")), " ") }
}

// basePolicy declares the names of the targeted policy that the module may use.
const basePolicy = `
(common file (append create execute getattr ioctl lock map mounton open read rename setattr unlink write))
(class file (entrypoint)) (classcommon file file)
(class dir (add_name remove_name reparent rmdir search)) (classcommon dir file)
(class lnk_file ()) (classcommon lnk_file file)
(class sock_file ()) (classcommon sock_file file)
(class fifo_file ()) (classcommon fifo_file file)
(class fd (use))
(class process (transition))
(classorder (file dir lnk_file sock_file fifo_file fd process))
(type init_t) (type unconfined_service_t)
(typeattribute file_type) (typeattribute non_auth_file_type) (typeattribute non_security_file_type)
(mls true) (sensitivity s0) (sensitivityorder (s0))
(role object_r) (roletype object_r init_t)
(user system_u) (userrole system_u object_r) (userlevel system_u (s0)) (userrange system_u ((s0) (s0)))
(sid kernel) (sidorder (kernel)) (sidcontext kernel (system_u object_r init_t ((s0) (s0))))
`

// TestSELinuxModuleCompilesAndLabelsItsPaths compiles the module, and checks which paths it labels.
func TestSELinuxModuleCompilesAndLabelsItsPaths(t *testing.T) {
	tiertest.Heavy(t, "runs secilc")
	if _, err := exec.LookPath("secilc"); err != nil {
		t.Skip("needs secilc")
	}
	dir := t.TempDir()
	base, contexts := filepath.Join(dir, "base.cil"), filepath.Join(dir, "contexts")
	if err := os.WriteFile(base, []byte(basePolicy), 0o600); err != nil {
		t.Fatal(err)
	}
	out, err := exec.Command("secilc", "-o", filepath.Join(dir, "policy"), "-f", contexts, base, repo+"/packaging/selinux/ganglion.cil").CombinedOutput()
	if err != nil {
		t.Fatalf("secilc: %v\n%s", err, out)
	}
	lines, err := os.ReadFile(contexts)
	if err != nil {
		t.Fatal(err)
	}
	var patterns []string
	for line := range strings.Lines(string(lines)) {
		patterns = append(patterns, strings.Fields(line)[0])
	}
	labelled := regexp.MustCompile("^(" + strings.Join(patterns, "|") + ")$")
	for path, want := range map[string]bool{
		"/var/lib/ganglion":                             true,
		"/var/lib/ganglion/output/web/0/.stdout.pipe":   true,
		"/var/lib/private/ganglion/apps/web/0":          true,
		"/var/lib/ganglion-0a1b2c3d/apps/web/0":         true,
		"/var/lib/private/ganglion-0a1b2c3d/apps/web/0": true,
		"/var/lib/private":                              false,
		"/var/lib/ganglion-backup":                      false,
	} {
		if labelled.MatchString(path) != want {
			t.Errorf("%s: labelled is %v, want %v", path, !want, want)
		}
	}
}
