package workloadtest

import (
	"crypto/rand"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// testImageRestrictions: dropped capabilities, groups and ulimits hold for a copy, a singleton and their checks.
func testImageRestrictions(_ *testing.T, b *bench) {
	const bind = "\t0000000000000400"
	b.sees(as("root", workload.Container{DropCapabilities: []string{"all"}, Capabilities: []string{"NET_BIND_SERVICE"}}), lines("CapEff:"+bind, "CapBnd:"+bind))
	b.sees(as("root", workload.Container{DropCapabilities: []string{"CHOWN"}}), lines("CapEff:\t00000000a80425fa"))
	b.sees(func(s *workload.Spec) {
		as("", workload.Container{DropCapabilities: []string{"ALL"}})(s)
		s.Settings.LowPorts = true
	}, lines("CapBnd:\t0000000000000000"))
	allSay(b, as("7:7", workload.Container{
		NoNewPrivileges: true, Groups: []string{"staff", "99"},
		Ulimits: map[string]string{"nproc": "3000:4000", "stack": "4194304", "memlock": "unlimited", "nofile": "500:-1"},
	}), `id -G; setuid-id -u; ulimit -s; ulimit -Sn; set -- $(grep processes /proc/self/limits); echo $3 $4; test "$(ulimit -Sl)" = "$(ulimit -Hl)" && echo most`,
		"7 50 99\n7\n4096\n500\n3000 4000\nmost")
}

// testImageVariables: an image gets the names that Docker takes, and its own STATE_DIR.
func testImageVariables(t *testing.T, b *bench) {
	s := b.spec("web", 1, b.p.Sleep)
	s.Env = map[string]string{"my-key": "1", "A:B": "2", "2FA": "3", "STATE_DIR": "/mine"}
	b.start(s, 1)
	says(b, s, `tr '\0' '\n' </proc/$$/environ | grep -E '^(my-key|A:B|2FA|STATE_DIR)='`, "2FA=3\nA:B=2\nSTATE_DIR=/mine\nmy-key=1")
	b.d = b.Restart(t, b.d)
	if found, err := b.d.Adopt(b.ctx()); err != nil || len(found) != 1 {
		t.Fatalf("adopted %d copies: %v", len(found), err)
	}
	if finder, ok := b.d.(workload.StrayProcessFinder); ok && len(finder.Displaced()) > 0 {
		t.Errorf("displaced: %v", finder.Displaced())
	}
}

// testSecretValues: values reach the arguments and variables of a copy, a singleton and their
// checks, and no record.
func testSecretValues(t *testing.T, b *bench) {
	files, password := b.d.(workload.SecretsDriver).SecretFiles(), rand.Text()+` '"$x;`+"`\n\\"
	command := func(then string) []string {
		return append(shell(`test "$0" = "$URL" && test "$0" = "a'$(cat "$DIR/pw")z" && ! env | grep -q _ARG_ && `+then), "a'"+workload.SecretPlaceholder("pw")+"z")
	}
	for _, s := range b.kinds("", func(s *workload.Spec) { s.Command = command(`touch "$STATE_DIR/seen" && exec sleep 1000`) }) {
		dir, err := files.Dir(s.ID)
		s.Env, s.Secrets = map[string]string{"DIR": dir}, []workload.Secret{{Name: "pw", Value: []byte(password)}, {Env: "URL", Value: []byte("a'" + password + "z")}}
		if err == nil {
			err = files.Write(b.ctx(), s)
		}
		if err != nil {
			t.Fatal(err)
		}
		h := b.start(s, 1)
		b.eventually(s, command(`rm "$STATE_DIR/seen"`))
		notRecorded(t, b.DataDir(b.d), password[:26])
		b.stop(h, 0)
		if err := files.Remove(b.ctx(), s.ID); err != nil {
			t.Fatal(err)
		}
	}
}
