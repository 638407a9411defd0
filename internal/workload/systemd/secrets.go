//go:build linux

package systemd

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	"github.com/ganglion-mesh/ganglion/internal/lib/accounts"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/container"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// SecretFiles implements workload.SecretsDriver.
func (d *Driver) SecretFiles() workload.SecretFiles { return d.secrets }

// uidReservations implements secretfiles.Users.
//
// With DynamicUser=, systemd allocates a uid only while some unit of that user is active. But the user must get its secret
// files and its package before the copy starts, and the uid must not go to another service while it has them. To hold the uid
// for that long, the driver keeps a placeholder unit with the same user active.
type uidReservations struct {
	bus *bus
	tag string
}

func (r uidReservations) placeholderUnitName(id workload.CopyID) string {
	return userPrefix + id.App + "-" + strconv.Itoa(id.N) + "-" + r.tag + unitSuffix
}

func (r uidReservations) Reserve(ctx context.Context, spec workload.Spec) (uid, gid int, err error) {
	if spec.Container != nil {
		return container.Owner(spec)
	}
	if spec.User != "" {
		u, err := program.LookupUser(ctx, spec)
		return int(u.UID), int(u.GID), err
	}

	name := program.PrivateUser(spec.ID.App)
	if err := r.reserveUser(ctx, spec, name); err != nil {
		return 0, 0, fmt.Errorf("reserve user %s for %s: %w", name, spec.ID, err)
	}
	var id uint32
	if err := r.bus.call(ctx, "LookupDynamicUserByName", []any{name}, &id); err != nil {
		if u, err := accounts.Lookup(ctx, name); err == nil { // systemd allocates no dynamic uid if a regular account of that name exists
			return int(u.UID), int(u.GID), nil
		}
		return 0, 0, fmt.Errorf("look up user %s for %s: %w", name, spec.ID, err)
	}
	return int(id), int(id), nil
}

// reserveUser starts the unit that keeps a private user's uid allocated, unless that unit is already active.
func (r uidReservations) reserveUser(ctx context.Context, spec workload.Spec, user string) error {
	unit := r.placeholderUnitName(spec.ID)
	found, err := r.bus.listUnits(ctx, unit)
	if err != nil || len(found) > 0 && found[0].Active == "active" {
		return err
	}
	if len(found) > 0 {
		if err := r.bus.endUnit(ctx, unit); err != nil {
			return err
		}
	}

	path, err := program.FindExecutable(workload.Spec{}, "true", "")
	if err != nil {
		return err
	}
	result, svc, err := newOneShotUnit(r.bus, unit).run(ctx, []property{
		prop("Description", "ganglion user of "+spec.ID.String()),
		prop("Slice", copySlice), prop("Type", "oneshot"), prop("RemainAfterExit", true), prop("CollectMode", "inactive-or-failed"),
		prop("ExecStart", []execStart{{Path: path, Argv: []string{path}}}), prop("DynamicUser", true), prop("User", user),
	})
	if err == nil && (svc.code != cldExited || svc.status != 0) {
		err = fmt.Errorf("systemd says %q of %s", result, unit)
	}
	return err
}

func (r uidReservations) Release(ctx context.Context, id workload.CopyID) error {
	return r.bus.endUnit(ctx, r.placeholderUnitName(id))
}

// secretEnvDir holds the variables with secrets, as files for EnvironmentFile=. Under systemd,
// /run is always a tmpfs.
const secretEnvDir = "/run/ganglion/environment"

func secretEnvFile(unit string) string { return filepath.Join(secretEnvDir, unit+".env") }

// writeEnvFiles writes the environment of a new unit, and returns the property that names the files.
func (d dirs) writeEnvFiles(unit string, env, secrets []string) (property, error) {
	files := []envFile{{Path: d.envFile(unit)}}
	err := d.writeEnv(unit, env)
	if err == nil && secrets != nil {
		files, err = append(files, envFile{Path: secretEnvFile(unit)}), writeSecretEnv(unit, secrets)
	}
	return prop("EnvironmentFiles", files), err
}

func writeSecretEnv(unit string, env []string) error {
	b, err := encodeEnv(env)
	if err == nil {
		err = program.CreateMountPointDir(filepath.Dir(secretEnvDir))
	}
	if err == nil {
		err = os.MkdirAll(secretEnvDir, 0o700)
	}
	if err != nil {
		return err
	}
	return os.WriteFile(secretEnvFile(unit), b, 0o600)
}
