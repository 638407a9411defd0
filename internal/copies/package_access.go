package copies

import (
	"context"
	"os"
	"slices"
	"strconv"

	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// PackageGrants opens unpacked packages to the users of copies. See artifact.Store.
type PackageGrants interface {
	SetGrants(holder string, grants ...artifact.Grant) error
	ResetGrants(byHolder map[string][]artifact.Grant) error
}

// noGrants is the PackageGrants of a host that has no packages.
type noGrants struct{}

func (noGrants) SetGrants(string, ...artifact.Grant) error     { return nil }
func (noGrants) ResetGrants(map[string][]artifact.Grant) error { return nil }

// proofGroup is the group by which a proof reads its package. The proof's user is nobody by default, and a grant to that
// user would admit other programs of the host. Neither distributions nor systemd allocate this id.
const proofGroup = 65529

// packageAccess names the package that a copy has been granted, and its run.user. It is zero if there is no grant.
type packageAccess struct{ dir, user string }

// packageAccessOf returns the access that a copy needs. A copy of an image needs none, because root mounts the image.
func packageAccessOf(spec workload.Spec) packageAccess {
	if spec.Container != nil || spec.Package == "" {
		return packageAccess{}
	}
	return packageAccess{spec.Package, spec.User}
}

// openPackage lets the copy's user read its package, and no former one. The grant lasts until the copy stops, so a
// restart costs nothing, and needs no agent.
func (r *runner) openPackage(ctx context.Context) error {
	want := packageAccessOf(r.assignment.spec)
	if r.proof != nil {
		want = packageAccess{dir: r.proof.packageDir}
	}
	if want == r.access {
		return nil
	}
	if r.closePackage(); want.dir == "" {
		return nil
	}

	reader := artifact.Reader{UID: artifact.AnyUser, GID: proofGroup}
	if r.proof == nil {
		dir, user, err := r.secrets.reserveUser(ctx, r.assignment.spec)
		if err != nil {
			return err
		}
		reader, r.secrets.holdsUser = artifact.Reader(user), dir != ""
	}
	if err := r.m.cfg.PackageGrants.SetGrants(r.id.String(), artifact.Grant{Path: want.dir, Reader: reader}); err != nil {
		return err
	}
	r.access = want
	return nil
}

// switchedUsers holds the grants of the users to whom a copy of root has switched.
type switchedUsers struct {
	grants   []artifact.Grant
	wasReady bool // the copy was ready at the last look
}

// admitSwitchedUsers lets the users to whom a starting copy of root has switched read its package, as the workers of nginx
// must. They keep that right until the copy stops.
func (r *runner) admitSwitchedUsers(st workload.Status) {
	starting := !st.Ready || !r.switched.wasReady
	if r.switched.wasReady = st.Ready; !starting || st.Instance == nil || r.access.user == "" || !syntax.IsRootUser(r.access.user) {
		return
	}

	known := len(r.switched.grants)
	for _, user := range program.UsersOfProcessTree(st.Instance.Pid) {
		if grant := (artifact.Grant{Path: r.access.dir, Reader: artifact.Reader(user)}); user.UID != 0 && !slices.Contains(r.switched.grants, grant) {
			r.switched.grants = append(r.switched.grants, grant)
		}
	}
	if len(r.switched.grants) == known {
		return
	}
	if err := r.m.cfg.PackageGrants.SetGrants(r.id.String(), slices.Clone(r.switched.grants)...); err != nil {
		r.m.log.Warn("open the package to the users of a copy", "copy", r.id.String(), "error", err)
	}
}

// reserveUserWhileWaiting takes the slow part of openPackage out of the first start of a copy that waits anyway, as for
// its package. Under systemd, the reservation starts a unit.
func (r *runner) reserveUserWhileWaiting(ctx context.Context, assigned copyAssignment) {
	if assigned.app.Run.Artifact != "" && assigned.spec.Container == nil && r.handle == nil && !r.secrets.exist {
		_, _, _ = r.secrets.reserveUser(ctx, assigned.spec) // the start tries again, and reports an error
	}
}

// closePackage revokes the grant of a copy that does not run.
func (r *runner) closePackage() {
	r.access, r.switched, r.secrets.holdsUser = packageAccess{}, switchedUsers{}, false
	if err := r.m.cfg.PackageGrants.SetGrants(r.id.String()); err != nil {
		r.m.log.Warn("close the package of a copy", "copy", r.id.String(), "error", err)
	}
}

// releaseUser takes the package, the files and the secrets from the user of a copy that has stopped. The secrets go
// last: with them the driver releases the user's id, which systemd may then give to another service.
func (r *runner) releaseUser(ctx context.Context) {
	r.closePackage()
	if len(r.assignment.app.Files) > 0 {
		r.files = writtenFiles{} // the next start opens the directory again
		if err := r.m.cfg.appFilesDir(r.id).Close(); err != nil {
			r.m.log.Warn("close the files of a copy", "copy", r.id.String(), "error", err)
		}
	}
	r.secrets.remove(ctx)
}

// adoptPackageGrants closes all packages to everybody but the users of the running copies. It adds the copies whose
// users it has reserved to m.secrets.
func (m *Manager) adoptPackageGrants(ctx context.Context, running []workload.Handle) {
	byCopy := map[string][]artifact.Grant{}
	for _, h := range running {
		inst := h.Instance()
		spec, holder := inst.Spec, inst.Spec.ID.String()
		if spec.Container != nil {
			continue
		}

		paths := []string{spec.Package}
		if spec.Package == "" { // the driver may have lost the copy's record
			paths = packagePathsOfProcess(inst.Pid)
		}
		if len(paths) == 0 {
			continue
		}

		// The processes count too, because a program that starts as root may have switched to another user.
		var readers []artifact.Reader
		for _, u := range program.UsersOfProcessTree(inst.Pid) {
			readers = append(readers, artifact.Reader(u))
		}

		if spec.Package != "" {
			files := secretFiles{cfg: &m.cfg, id: spec.ID}
			if _, user, err := files.reserveUser(ctx, spec); err != nil {
				m.log.Warn("reserve the user of a copy with a package", "copy", holder, "error", err)
			} else {
				readers = append(readers, artifact.Reader(user))
			}
			m.secrets[spec.ID] = m.secrets[spec.ID] || files.exist
		}
		for _, path := range paths {
			for _, reader := range readers {
				byCopy[holder] = append(byCopy[holder], artifact.Grant{Path: path, Reader: reader})
			}
		}
	}
	if err := m.cfg.PackageGrants.ResetGrants(byCopy); err != nil {
		m.log.Error("close the packages to other users", "error", err)
	}
}

// packagePathsOfProcess returns the working directory and the program of a process, if they lie in a package.
func packagePathsOfProcess(pid int) (paths []string) {
	for _, link := range []string{"cwd", "exe"} {
		if path, err := os.Readlink("/proc/" + strconv.Itoa(pid) + "/" + link); err == nil && artifact.InPackage(path) {
			paths = append(paths, path)
		}
	}
	return paths
}
