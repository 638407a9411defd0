//go:build linux

package install

import (
	"fmt"
	"maps"
)

// withSecrets writes the two values that it reads into its state directory, at its start and at
// each SIGHUP.
const withSecrets = `app "vault" {
  per_host = true
  secret "pw" { env = "PW" }
  secret "key" { on_change = "signal" }
  run {
    command = ["/bin/sh", "-c", "see() { echo $PW $(cat ${secret.key}) >$STATE_DIR/seen; }; trap see HUP; see; sleep 86420 & while :; do wait; done"]
  }
  update {
    healthy_for = "200ms"
    parallel    = 2
  }
}
`

// secrets checks that a private user reads its secrets after a restart of the agent, whose unit
// owns /run/ganglion, and after a restart by PID 1. Nothing of them outlives the app.
func (d *deb) secrets() {
	const state = "/var/lib/ganglion/apps/vault/*/state/seen"
	sees := func(want string) {
		d.b.await(func() error {
			if got, err := d.b.try("sh", "-c", "cat "+state); got != want {
				return fmt.Errorf("the copy has read %q, want %q: %w", got, want, err)
			}
			return nil
		})
		d.b.must("sh", "-c", "rm "+state)
	}
	d.b.must("sh", "-c", "echo first | ganglion secret set pw && echo second | ganglion secret set key")
	d.a.write("/root/vault.hcl", withSecrets, 0o644)
	d.a.must("ganglion", "apply", "/root/vault.hcl")
	sees("first second")

	d.b.must("sh", "-c", "systemctl daemon-reload && systemctl restart ganglion")
	for _, pid := range d.b.units("vault") {
		d.b.must("kill", "-KILL", fmt.Sprint(pid))
	}
	sees("first second")
	d.a.ready("vault", 2)
	units := d.b.units("vault")
	d.a.must("sh", "-c", "echo third | ganglion secret set key")
	sees("first third")
	if now := d.b.units("vault"); !maps.Equal(now, units) {
		d.Errorf("a signal has replaced the copy %v by %v", units, now)
	}
	d.b.must("sh", "-c", "test $(cat /run/ganglion/secrets/vault/*/key) = third")

	d.a.must("ganglion", "delete", "vault", "--yes")
	d.b.await(func() error {
		left, err := d.b.try("sh", "-c", "find /run/ganglion -type f; systemctl list-units --all --no-legend 'ganglion.user-*'")
		if left != "" {
			return fmt.Errorf("left of the app: %s", left)
		}
		return err
	})
}
